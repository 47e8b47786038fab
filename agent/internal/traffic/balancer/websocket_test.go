package balancer

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// http2Only returns an instance that speaks only HTTP/2 and implements RFC 8441. It names itself in the header
// "instance", and echoes the data of a stream. If proxied is set, it requires version 1 of the PROXY protocol.
func (l *lab) http2Only(name string, proxied bool) *berthv1.ServiceInstance {
	listener, instance := l.listen(name)
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go serveHTTP2(conn, name, proxied)
		}
	}()
	return instance
}

func serveHTTP2(conn net.Conn, name string, proxied bool) {
	defer conn.Close()
	reader, preface := bufio.NewReader(conn), make([]byte, len(http2.ClientPreface))
	if proxied {
		if line, _ := reader.ReadString('\n'); !strings.HasPrefix(line, "PROXY ") {
			return
		}
	}
	if io.ReadFull(reader, preface); string(preface) != http2.ClientPreface {
		return
	}
	framer := http2.NewFramer(conn, reader)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	framer.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 100}, http2.Setting{ID: http2.SettingEnableConnectProtocol, Val: 1})
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for frame, err := framer.ReadFrame(); err == nil; frame, err = framer.ReadFrame() {
		switch f := frame.(type) {
		case *http2.SettingsFrame:
			if !f.IsAck() {
				framer.WriteSettingsAck()
			}
		case *http2.MetaHeadersFrame:
			block.Reset()
			encoder.WriteField(hpack.HeaderField{Name: ":status", Value: "200"})
			encoder.WriteField(hpack.HeaderField{Name: "instance", Value: name})
			framer.WriteHeaders(http2.HeadersFrameParam{StreamID: f.StreamID, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: f.PseudoValue("protocol") != "websocket"})
		case *http2.DataFrame:
			framer.WriteData(f.StreamID, f.StreamEnded(), unmask(f.Data()))
		}
	}
}

// unmask turns a client's short WebSocket frame into a server's.
func unmask(frame []byte) []byte {
	if len(frame) < 6 {
		return nil
	}
	out := []byte{frame[0], frame[1] & 0x7f}
	for i, b := range frame[6:] {
		out = append(out, b^frame[2+i%4])
	}
	return out
}

// pingWebSocket exchanges a message over a new WebSocket, and returns the headers of the handshake's response.
func pingWebSocket(t testing.TB, url string, header http.Header) (http.Header, error) {
	conn, resp, err := websocket.Dial(t.Context(), "ws://"+url, &websocket.DialOptions{HTTPHeader: header})
	if err != nil {
		return nil, err
	}
	defer conn.CloseNow()
	if err := conn.Write(t.Context(), websocket.MessageText, []byte("ping")); err != nil {
		return nil, err
	}
	if _, b, err := conn.Read(t.Context()); string(b) != "ping" {
		return nil, fmt.Errorf("got %q: %w", b, err)
	}
	return resp.Header, nil
}

func TestWebSocketsReachBothKindsOfHTTP2Backend(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("dual", l.instance("dual"))
	l.serve("pure", l.http2Only("pure", false))
	l.serve("proxied", l.http2Only("proxied", true))
	l.routes(`{'path': '/dual', 'service': 'dual', 'backend_protocol': 'http2', 'retries': 0, 'rate_limit': 1000},
		{'path': '/plain', 'service': 'dual'},
		{'path': '/proxied', 'service': 'proxied', 'backend_protocol': 'http2', 'proxy_protocol': 'v1'},
		{'path': '/mixed', 'backends': [{'service': 'dual'}, {'service': 'pure'}], 'backend_protocol': 'http2', 'sticky_cookie': 'lb'},
		{'path': '/late', 'service': 'late', 'backend_protocol': 'http2'},
		{'service': 'pure', 'backend_protocol': 'http2', 'retries': 0}`)
	l.start()
	reach := func(path string, header http.Header) http.Header {
		t.Helper()
		got, err := pingWebSocket(t, l.at(8080)+path, header)
		check(t, err)
		return got
	}
	for path, want := range map[string]string{"/dual": "", "/plain": "", "/proxied": "proxied", "/": "pure"} {
		if got := reach(path, nil).Get("Instance"); got != want {
			t.Errorf("%s reached %q", path, got)
		}
	}
	if got := l.get("/", "Connection", "Upgrade", "Upgrade", "h2c"); got.status != http.StatusOK {
		t.Errorf("offer of h2c: %+v", got)
	}
	reached := map[string]bool{}
	for range 30 {
		first := reach("/mixed", nil)
		cookie, _, _ := strings.Cut(first.Get("Set-Cookie"), ";")
		if again := reach("/mixed", http.Header{"Cookie": {cookie}}); again.Get("Instance") != first.Get("Instance") {
			t.Fatalf("cookie %q led to another instance", cookie)
		}
		reached[first.Get("Instance")] = true
	}
	if len(reached) != 2 {
		t.Errorf("the mixed route reached only %v", reached)
	}

	// A held WebSocket, and an instance that is replaced by one of the other kind.
	held := make(chan error, 1)
	go func() { _, err := pingWebSocket(t, l.at(8080)+"/late", nil); held <- err }()
	l.eventually("the WebSocket is held", func() bool { return l.traffic("late").held == 1 })
	l.serve("late", l.http2Only("late", false))
	check(t, <-held)
	l.serve("late", l.instance("later"))
	l.eventually("the new instance answers", func() bool { return l.spread(4, "/late")["later"] == 4 })
	reach("/late", nil)

	l.eventually("the WebSockets are reported", func() bool { return l.traffic("dual").finished+l.traffic("pure").finished >= 64 })
	if dual, pure := l.traffic("dual"), l.traffic("pure"); dual.errors+pure.errors > 0 {
		t.Errorf("selecting the version caused errors: %+v, %+v", dual, pure)
	}
}

// gatedListener accepts no connection before open is closed, like a standby instance without CPU time.
type gatedListener struct {
	net.Listener
	open chan struct{}
}

func (g gatedListener) Accept() (net.Conn, error) {
	<-g.open
	return g.Listener.Accept()
}

func TestWebSocketWakesSlowHTTP2Backend(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	listener, instance := l.listen("web")
	gate := gatedListener{listener, make(chan struct{})}
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(echoWebSocket), ReadHeaderTimeout: time.Minute}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(gate)
	standby := proto.CloneOf(instance)
	standby.Ready, standby.Passing, standby.Standby = false, true, true
	l.serve("web", standby)
	l.routes(`{'service': 'web', 'backend_protocol': 'http2'}`)
	l.start()
	held := make(chan error, 1)
	go func() { _, err := pingWebSocket(t, l.at(8080), nil); held <- err }()
	l.eventually("the instance is asked for", func() bool { return l.traffic("web").urgent > 0 })
	close(gate.open)
	l.serve("web", instance)
	check(t, <-held)
}

func TestWebSocketsThroughSidecarsToHTTP2Tasks(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l := newMeshLab(t)
	for service, task := range map[string]*berthv1.ServiceInstance{"dual": l.instance("dual"), "pure": l.http2Only("pure", false)} {
		l.policy(service, allowWeb)
		l.route(service, "", l.callee(service, "http2", task))
	}
	l.caller("dual:http2", "pure:http2")
	for i, want := range []string{"", "pure"} {
		if got, err := pingWebSocket(t, upstreamAt(i), nil); err != nil || got.Get("Instance") != want {
			t.Errorf("upstream %d: %v, %v", i, got, err)
		}
	}
}

func TestWebSocketWaitsForSlowTask(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l := newMeshLab(t)
	listener, task := l.listen("slow")
	l.policy("slow", allowWeb)
	l.route("slow", `{'service': 'slow', 'retries': 0}`, l.callee("slow", "http2", task))
	l.caller("slow:http2")
	go func() {
		if probe, err := listener.Accept(); err == nil {
			io.Copy(io.Discard, probe) // until it times out
			probe.Close()
			l.app("slow").server.Serve(listener)
		}
	}()
	_, err := pingWebSocket(t, upstreamAt(0), nil)
	check(t, err)
}

func TestWebSocketsAvoidFailedInstanceOfTheOtherKind(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	dual := l.app("dual")
	l.serve("web", dual.ServiceInstance, l.http2Only("pure", false))
	l.routes(`{'service': 'web', 'backend_protocol': 'http2'}`)
	l.start()
	for range 20 {
		_, err := pingWebSocket(t, l.at(8080), nil)
		check(t, err)
		dual.server.Close()
	}
}

func TestWaitingWebSocketReachesReplacement(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	listener, hung := l.listen("hung")
	l.serve("web", hung)
	l.routes(`{'service': 'web', 'backend_protocol': 'http2'}`)
	l.start()
	result := make(chan error, 1)
	go func() { _, err := pingWebSocket(t, l.at(8080), nil); result <- err }()
	var probe net.Conn
	for range 2 { // the second follows the timeout of the first
		conn, err := listener.Accept()
		check(t, err)
		probe = conn
		t.Cleanup(func() { conn.Close() })
	}
	l.serve("web", l.instance("new"))
	l.eventually("the instance is replaced", func() bool {
		stats, _ := l.runtime().Stats(t.Context(), 0)
		for key, stat := range stats {
			if strings.HasPrefix(key.Server, "hung-") && stat.Enabled {
				return false
			}
		}
		return len(stats) > 0
	})
	listener.Close()
	probe.Close()
	check(t, <-result)
}
