package balancer

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (l *lab) dial(port int) net.Conn {
	l.t.Helper()
	conn, err := net.Dial("tcp", l.at(port))
	check(l.t, err)
	conn.SetDeadline(time.Now().Add(time.Minute))
	l.t.Cleanup(func() { conn.Close() })
	return conn
}

// exchange sends text and returns everything that arrives before the connection closes.
func exchange(t testing.TB, conn net.Conn, text string) string {
	t.Helper()
	defer conn.Close()
	io.WriteString(conn, text)
	b, err := io.ReadAll(conn)
	if os.IsTimeout(err) {
		t.Fatal(err)
	}
	return string(b)
}

// lineEcho returns an instance that answers the first line of a connection with its name and the line.
func (l *lab) lineEcho(name string) *berthv1.ServiceInstance {
	listener, instance := l.listen(name)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			line, _ := bufio.NewReader(conn).ReadString('\n')
			fmt.Fprint(conn, name, " ", line)
			conn.(*net.TCPConn).CloseWrite()
			go func() { io.Copy(io.Discard, conn); conn.Close() }()
		}
	}()
	return instance
}

func echoWebSocket(w http.ResponseWriter, r *http.Request) {
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer conn.CloseNow()
	stream := websocket.NetConn(context.Background(), conn, websocket.MessageText)
	io.Copy(stream, stream)
}

// webSocket opens a WebSocket, and returns it with a function that checks that it still works.
func (l *lab) webSocket() (*websocket.Conn, func()) {
	conn, _, err := websocket.Dial(l.t.Context(), "ws://"+l.at(8080), nil)
	check(l.t, err)
	l.t.Cleanup(func() { conn.CloseNow() })
	return conn, func() {
		l.t.Helper()
		check(l.t, conn.Write(l.t.Context(), websocket.MessageText, []byte("ping")))
		if _, b, err := conn.Read(l.t.Context()); string(b) != "ping" {
			l.t.Fatalf("WebSocket: %q, %v", b, err)
		}
	}
}

func trusting(host string, cert *x509.Certificate) *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	return &tls.Config{ServerName: host, RootCAs: roots}
}

func TestTCPAndProxyProtocol(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("db", l.lineEcho("db"))
	l.serve("web", l.instance("web"))
	l.declare(`{'listeners': [{'name': 'plain', 'port': 8080, 'protocol': 'tcp', 'routes': [{'service': 'db'}]},
		{'name': 'v1', 'port': 8081, 'protocol': 'tcp', 'accept_proxy': true, 'routes': [{'service': 'db', 'proxy_protocol': 'v1'}]},
		{'name': 'v2', 'port': 8082, 'protocol': 'tcp', 'routes': [{'service': 'db', 'proxy_protocol': 'v2'}]},
		{'name': 'http', 'port': 8083, 'accept_proxy': true, 'routes': [{'service': 'web'}]}]}`)
	l.start()
	const header = "PROXY TCP4 192.0.2.7 192.0.2.8 1234 443\r\n"
	for _, c := range []struct {
		port       int
		send, want string
	}{
		{8080, "hello\n", "db hello\n"}, {8081, header + "hello\n", "db " + header}, {8082, "hello\n", "db \r\n"},
		{8083, header + "GET / HTTP/1.0\r\n\r\n", `"X-Forwarded-For":["192.0.2.7"]`},
	} {
		if got := exchange(t, l.dial(c.port), c.send); !strings.Contains(got, c.want) {
			t.Errorf("port %d: got %q, want %q", c.port, got, c.want)
		}
	}
	l.eventually("the connections are reported", func() bool { s := l.traffic("db"); return s.requests == 3 && s.finished == 3 })
}

func TestTLS(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	listener, instance := l.listen("own")
	own := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.NotFoundHandler()}}
	own.StartTLS()
	defer own.Close()
	l.serve("own", instance)
	l.serve("web", l.instance("web"))
	l.serve("db", l.lineEcho("db"))
	a, b, db, cold := l.certify("https", "a.test"), l.certify("https", "b.test"), l.certify("db", "db.test"), l.certify("db", "cold.test")
	l.declare(`{'listeners': [{'name': 'https', 'port': 8443, 'tls': {}, 'routes': [{'service': 'web'}]},
		{'name': 'db', 'port': 8444, 'protocol': 'tcp', 'tls': {}, 'routes': [{'host': 'db.test', 'service': 'db'}, {'host': 'cold.test', 'service': 'cold'}]},
		{'name': 'pass', 'port': 8445, 'protocol': 'tls', 'routes': [{'host': '*.example.com', 'service': 'own'}]}]}`)
	l.start()
	get := func(config *tls.Config, h2 bool) answer {
		transport := &http.Transport{TLSClientConfig: config, Protocols: new(http.Protocols)}
		transport.Protocols.SetHTTP1(!h2)
		transport.Protocols.SetHTTP2(h2)
		defer transport.CloseIdleConnections()
		return l.do(&http.Client{Transport: transport}, "GET", "https://"+l.at(8443))
	}
	for _, got := range []answer{get(trusting("a.test", a), true), get(trusting("b.test", b), false)} {
		if got.Header.Get("X-Forwarded-Proto") != "https" {
			t.Errorf("HTTPS: %+v", got)
		}
	}
	if got := exchange(t, tls.Client(l.dial(8444), trusting("db.test", db)), "hello\n"); got != "db hello\n" {
		t.Errorf("terminated TCP: %q", got)
	}
	check(t, tls.Client(l.dial(8445), trusting("www.example.com", own.Certificate())).Handshake())
	if tls.Client(l.dial(8445), trusting("example.com", own.Certificate())).Handshake() == nil {
		t.Error("a server name without a route was forwarded")
	}

	// A held connection keeps its server name.
	held := tls.Client(l.dial(8444), trusting("cold.test", cold))
	io.WriteString(held, "hello\n")
	l.eventually("the connection is held", func() bool { return l.traffic("cold").held == 1 })
	l.serve("cold", l.lineEcho("cold"))
	if got := exchange(t, held, ""); got != "cold hello\n" {
		t.Errorf("held connection: %q", got)
	}

	l.applying(func() { a = l.certify("https", "a.test") })
	check(t, get(trusting("a.test", a), true).err)

	// A rejected certificate keeps the old one, and instances still change.
	l.setCertificate("https", "a.test", "junk", "junk")
	l.eventually("the rejection is reported", func() bool { return strings.Contains(l.outcome().problem, "HAProxy rejects") })
	l.serve("web", l.instance("new"))
	l.eventually("the new instance answers", func() bool { return get(trusting("a.test", a), true).Instance == "new" })
	l.applying(func() { a = l.certify("https", "a.test") })
	check(t, get(trusting("a.test", a), true).err)
}

func TestACMEChallenge(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("port 80 needs root")
	}
	l := newLab(t)
	l.status.AcmeThumbprint = "thumb-print_"
	l.certify("https", "a.example.com")
	l.declare(`{'access_log': true, 'listeners': [{'name': 'https', 'port': 8443, 'tls': {'acme': true}, 'routes': [{'host': 'a.example.com', 'service': 'web'}]}]}`)
	l.start()
	base := "http://" + l.at(80) + "/.well-known/acme-challenge/"
	if got := l.get(base+"to-ken_1", "Host", "A.example.com:80"); got.body != "to-ken_1.thumb-print_" {
		t.Errorf("challenge: %+v", got)
	}
	if got := l.get(base+"a.b", "Host", "a.example.com"); got.header.Get("Location") != "https://a.example.com:8443/.well-known/acme-challenge/a.b" {
		t.Errorf("other request: %+v", got)
	}
}

func TestChallengesOfOtherHostsAreRouted(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("port 80 needs root")
	}
	l := newLab(t)
	l.status.AcmeThumbprint = "thumbprint"
	l.serve("web", l.instance("web"))
	l.certify("https", "own.example.com")
	l.status.Certificates[0].Source, l.status.Certificates[0].Hosts = "secret", []string{"own.example.com"}
	l.declare(`{'listeners': [{'name': 'http', 'port': 80, 'routes': [{'service': 'web'}]},
		{'name': 'https', 'port': 8443, 'tls': {'acme': true}, 'routes': [{'host': 'a.example.com', 'service': 'web'}, {'host': 'own.example.com', 'service': 'web'}]}]}`)
	l.start()
	for host, want := range map[string]string{"a.example.com": "", "mail.example.com": "web", "own.example.com": "web"} {
		if got := l.get("http://"+l.at(80)+"/.well-known/acme-challenge/token", "Host", host); got.status != http.StatusOK || got.Instance != want {
			t.Errorf("%s: %+v", host, got)
		}
	}
}

func TestUpgradesToHTTP2Backend(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.routes(`{'service': 'web', 'backend_protocol': 'http2'}`)
	l.start()
	offer := func(protocol string) answer {
		return l.get("/", "Connection", "Upgrade, HTTP2-Settings", "Upgrade", protocol, "HTTP2-Settings", "AAMAAABk")
	}
	held, heldSocket := make(chan answer, 1), make(chan error, 1)
	go func() { held <- offer("h2c") }()
	go func() {
		conn, _, err := websocket.Dial(t.Context(), "ws://"+l.at(8080), nil)
		if err == nil {
			conn.CloseNow()
		}
		heldSocket <- err
	}()
	l.eventually("both requests are held", func() bool { return l.traffic("web").held == 2 })
	l.serve("web", l.instance("web"))
	check(t, <-heldSocket)
	for _, got := range []answer{<-held, offer("h2c"), offer("TLS/1.2")} {
		if got.Proto != "HTTP/2.0" {
			t.Errorf("declined upgrade: %+v", got)
		}
	}
	_, ping := l.webSocket()
	ping()
}

func TestGRPCStatusesCountAsErrors(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	listener, instance := l.listen("rpc")
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var request healthpb.HealthCheckRequest
		if err := stream.RecvMsg(&request); err != nil {
			return err
		}
		return status.Error(codes.Code(len(request.GetService())), "failed")
	}))
	go server.Serve(listener)
	defer server.Stop()
	l.serve("rpc", instance)
	l.routes(`{'service': 'rpc', 'backend_protocol': 'http2'}`)
	l.start()
	conn, err := grpc.NewClient("passthrough:///"+l.at(8080), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	check(t, err)
	defer conn.Close()
	for round := uint64(1); round <= 2; round++ {
		for _, code := range []codes.Code{codes.Internal, codes.NotFound, codes.Unavailable, codes.InvalidArgument, codes.Unknown} {
			_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: strings.Repeat("x", int(code))})
			if status.Code(err) != code {
				t.Fatalf("got %v, want %s", err, code)
			}
		}
		l.applying(func() { l.routes(`{'service': 'rpc', 'backend_protocol': 'http2', 'retries': %d}`, 5+round) })
		l.eventually("the server's errors are reported", func() bool { s := l.traffic("rpc"); return s.finished == 5*round && s.errors == 3*round })
	}
}

func TestGRPC(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	listener, instance := l.listen("rpc")
	server, service := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, service)
	go server.Serve(listener)
	defer server.Stop()
	l.routes(`{'service': 'rpc', 'backend_protocol': 'http2'}`)
	l.start()
	conn, err := grpc.NewClient("passthrough:///"+l.at(8080), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	check(t, err)
	defer conn.Close()
	client, errs := healthpb.NewHealthClient(conn), make(chan error, 2)
	call := func(name string, want codes.Code) {
		if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: name}); status.Code(err) != want {
			errs <- fmt.Errorf("check of %q: got %w, want %s", name, err, want)
		} else {
			errs <- nil
		}
	}
	// The first calls are held, and the stream outlives a reload.
	go call("", codes.OK)
	go call("missing", codes.NotFound)
	stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
	check(t, err)
	l.eventually("the calls are held", func() bool { return l.traffic("rpc").held == 3 })
	l.serve("rpc", instance)
	for range 2 {
		check(t, <-errs)
	}
	_, err = stream.Recv()
	check(t, err)
	l.applying(func() { l.routes(`{'service': 'rpc', 'backend_protocol': 'http2', 'retries': 1}`) })
	call("missing", codes.NotFound)
	check(t, <-errs)
	service.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	if got, err := stream.Recv(); got.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("stream after the reload: %v, %v", got, err)
	}
}
