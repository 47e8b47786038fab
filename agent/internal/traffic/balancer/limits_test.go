package balancer

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/engine/haproxy"
)

// keepAlive is one HTTP/1.1 connection. Unlike http.Client, it never retries.
type keepAlive struct {
	net.Conn
	reader *bufio.Reader
}

func newKeepAlive(conn net.Conn) keepAlive { return keepAlive{conn, bufio.NewReader(conn)} }

func (c keepAlive) get() (resp *http.Response, body string, err error) {
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: test\r\n\r\n")
	if resp, err = http.ReadResponse(c.reader, nil); err != nil {
		return nil, "", err
	}
	b, err := io.ReadAll(resp.Body)
	return resp, string(b), err
}

func TestRateLimit(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	l.serve("db", l.lineEcho("db"))
	l.declare(`{'listeners': [{'name': 'http', 'port': 8080, 'routes': [{'path': '/limited', 'service': 'web', 'rate_limit': 2}, {'service': 'web'}]},
		{'name': 'db', 'port': 8081, 'protocol': 'tcp', 'routes': [{'service': 'db', 'rate_limit': 2}]}]}`)
	l.start()
	if l.spread(2, "/limited")["web"] != 2 || exchange(t, l.dial(8081), "x\n") == "" {
		t.Error("the first requests were refused")
	}
	l.eventually("a request is refused", func() bool { return l.get("/limited").status == http.StatusTooManyRequests })
	if got := l.spread(10, "/"); got["web"] != 10 {
		t.Errorf("another route: %v", got)
	}
	l.eventually("a connection is refused", func() bool {
		conn, err := net.Dial("tcp", l.at(8081))
		return err != nil || exchange(t, conn, "x\n") == ""
	})
	l.eventually("the client gets its share although it keeps sending", func() bool { return l.get("/limited").status == http.StatusOK })
}

func TestConnectionLimits(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	web := l.app("web")
	l.serve("web", web.ServiceInstance)
	l.declare(`{'listeners': [{'name': 'instance', 'port': 8080, 'routes': [{'service': 'web', 'max_instance_requests': 1}]},
		{'name': 'client', 'port': 8081, 'max_client_connections': 1, 'routes': [{'service': 'web'}]},
		{'name': 'all', 'port': 8082, 'max_connections': 1, 'routes': [{'service': 'web'}]},
		{'name': 'idle', 'port': 8083, 'idle_timeout': '0.2s', 'protocol': 'tcp', 'routes': [{'service': 'web'}]}]}`)
	l.start()
	first := l.later("/wait")
	<-web.waiting
	second := l.later("/")
	l.eventually("the second request is queued", func() bool {
		stats, _ := l.runtime().Stats(t.Context(), 0)
		return stats[haproxy.Key{Proxy: "http8080_0", Server: haproxy.BackendRow}].Queued == 1
	})
	close(web.release)
	if a, b := <-first, <-second; a.status != http.StatusOK || b.status != http.StatusOK {
		t.Errorf("max_instance_requests: %+v and %+v", a, b)
	}

	for _, port := range []int{8081, 8082} {
		open := newKeepAlive(l.dial(port))
		_, _, err := open.get()
		check(t, err)
		extra := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 300 * time.Millisecond}
		if err := l.do(extra, "GET", "http://"+l.at(port)).err; err == nil || port == 8082 && !os.IsTimeout(err) {
			t.Errorf("second connection to port %d: %v", port, err)
		}
		open.Close()
		l.eventually("a new connection works", func() bool { return l.get("http://"+l.at(port)).status == http.StatusOK })
	}
	exchange(t, l.dial(8083), "") // returns when the idle connection is closed
}

func TestOfferedLoad(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	web := l.app("web")
	l.serve("web", web.ServiceInstance)
	l.serve("limited", l.instance("limited"))
	l.serve("a", l.instance("a"))
	l.serve("b", l.instance("b"))
	l.routes(`{'path': '/limited', 'service': 'limited', 'rate_limit': 1}, {'path': '/split', 'backends': [{'service': 'a', 'weight': 3}, {'service': 'b', 'weight': 1}]},
		{'service': 'web', 'max_instance_requests': 1}`)
	l.start()
	var answers []<-chan answer
	for range 5 {
		answers = append(answers, l.later("/wait"))
	}
	l.eventually("queued requests are reported", func() bool { return l.traffic("web").requests == 5 })
	close(web.release)
	for _, a := range answers {
		check(t, (<-a).err)
	}
	l.eventually("they count once", func() bool { s := l.traffic("web"); return s.finished == 5 && s.requests == 5 })

	admitted, split := l.spread(20, "/limited")["limited"], l.spread(20, "/split")
	l.eventually("each service gets the requests that were meant for it", func() bool {
		a, b := int(l.traffic("a").requests), int(l.traffic("b").requests)
		return int(l.traffic("limited").requests) == admitted && a+b == 20 && max(a-split["a"], split["a"]-a) <= 2
	})
}

func TestTimeoutsAndRetries(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	closed, dead := l.listen("dead")
	closed.Close()
	listener, mute := l.listen("mute")
	go http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	l.serve("refusing", dead, l.instance("good"))
	l.serve("closing", mute, l.instance("good"))
	l.serve("slow", l.instance("slow"))
	l.routes(`{'path': '/once', 'service': 'refusing', 'retries': 0}, {'path': '/refusing', 'service': 'refusing'},
		{'path': '/closing', 'service': 'closing'}, {'service': 'slow', 'timeout': '0.1s'}`)
	l.start()
	for _, c := range []struct {
		method, path string
		want         int
	}{{"GET", "/once", 2}, {"POST", "/refusing", 4}, {"GET", "/closing", 4}, {"POST", "/closing", 2}} {
		good := 0
		for range 4 {
			if l.do(l.client, c.method, c.path, "Connection", "close").Instance == "good" {
				good++
			}
		}
		if good != c.want {
			t.Errorf("%+v: %d of 4 succeeded", c, good)
		}
	}
	if got := l.get("/wait"); got.status != http.StatusGatewayTimeout {
		t.Errorf("slow instance: %+v", got)
	}
	l.get("/fail")
	l.eventually("the errors are reported", func() bool {
		s := l.traffic("slow")
		return s.errors == 2 && s.finished == 2 && l.traffic("refusing").requests == 8
	})
}

func TestHolding(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	const routes = `{'path': '/brief', 'service': 'brief', 'hold_timeout': '0.1s'}, {'service': 'web', 'max_held': 2, 'retries': %d}`
	l.routes(routes, 3)
	l.start()
	if got := l.get("/brief"); got.status != http.StatusServiceUnavailable || !strings.Contains(got.body, "No instance") {
		t.Errorf("after hold_timeout: %+v", got)
	}
	first, second := l.later("/"), l.later("/")
	l.eventually("both requests are reported urgently", func() bool { s := l.traffic("web"); return s.held == 2 && s.urgent > 0 })
	if got := l.get("/"); got.status != http.StatusServiceUnavailable || !strings.Contains(got.body, "Too many") {
		t.Errorf("beyond max_held: %+v", got)
	}
	l.applying(func() { l.routes(routes, 2) })
	l.serve("web", l.instance("web"))
	for _, got := range []answer{<-first, <-second} {
		if got.Instance != "web" || got.Header.Get("X-Forwarded-For") != "127.0.0.1" {
			t.Errorf("held request: %+v", got)
		}
	}
	l.eventually("each request has counted once", func() bool { s := l.traffic("web"); return s.finished == 2 && s.requests == 3 && s.held == 0 })
}

func TestStandby(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ready, first, second := l.instance("ready"), l.instance("first"), l.instance("second")
	first.Ready, first.Passing, first.Standby, first.Index = false, true, true, 1
	second.Ready, second.Passing, second.Standby, second.Index = false, true, true, 2
	l.serve("web", ready, second, first)
	l.routes(`{'service': 'web'}`)
	l.start()
	if got := l.spread(6, "/"); got["ready"] != 6 {
		t.Errorf("with a ready instance: %v", got)
	}
	l.eventually("the requests are reported", func() bool { return l.traffic("web").requests == 6 })
	if s := l.traffic("web"); s.urgent != 0 {
		t.Errorf("urgent reports for a ready instance: %+v", s)
	}
	l.serve("web", second, first)
	l.eventually("the first standby instance answers", func() bool { return l.spread(3, "/")["first"] == 3 })
	l.eventually("its traffic is reported urgently", func() bool { return l.traffic("web").urgent > 0 })
	woken := proto.CloneOf(first)
	woken.Ready, woken.Passing, woken.Standby = true, false, false
	l.serve("web", second, woken)
	if got := l.spread(6, "/"); got["first"] != 6 {
		t.Errorf("while waking: %v", got)
	}
}

func TestUrgentReportsDoNotWaitForTheInterval(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.reportInterval = time.Hour
	standby := l.instance("standby")
	standby.Ready, standby.Passing, standby.Standby = false, true, true
	l.routes(`{'path': '/warm', 'service': 'warm'}, {'service': 'cold'}`)
	l.start()
	l.serve("warm", standby)
	l.eventually("the standby instance is known", func() bool {
		stats, _ := l.runtime().Stats(t.Context(), 0)
		return stats[haproxy.Key{Proxy: "http8080_0", Server: haproxy.BackendRow}].Weight > 0
	})
	for service, path := range map[string]string{"warm": "/warm", "cold": "/"} {
		start := time.Now()
		l.later(path)
		l.eventually(service+" is reported", func() bool { s := l.traffic(service); return s.urgent > 0 && s.requests == 1 })
		t.Logf("%s: reported within %s", service, time.Since(start))
	}
}
