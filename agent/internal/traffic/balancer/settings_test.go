package balancer

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/engine/haproxy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPathTypes(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	for _, name := range []string{"app", "user", "other"} {
		l.serve(name, l.instance(name))
	}
	l.routes(`{'path': '/app', 'path_type': 'exact', 'redirect': {'path': '/app/'}}, {'path': '/app', 'service': 'app', 'rewrite': {'path': '/'}},
		{'path': '/', 'path_type': 'exact', 'service': 'app', 'rewrite': {'path': '/home'}},
		{'path': '^/users/\\d+$|(?i).*[.]png', 'path_type': 'regex', 'service': 'user'}, {'service': 'other'}`)
	l.start()
	if got := l.get("/app?a=1"); got.status != http.StatusPermanentRedirect || got.header.Get("Location") != "http://"+l.at(8080)+"/app/?a=1" {
		t.Errorf("redirect: %+v", got)
	}
	for path, want := range map[string]string{
		"/app/": "app /", "/app/x": "app /x", "/apps": "other /apps", "/?q": "app /home?q", "/users/12?x": "user /users/12?x",
		"/users/12/x": "other /users/12/x", "/x/users/1": "other /x/users/1", "/a/b.PNG": "user /a/b.PNG", "/a?b.png": "other /a?b.png",
	} {
		if got := l.get(path); got.Instance+" "+got.URI != want {
			t.Errorf("%s: %+v, want %s", path, got, want)
		}
	}
}

func dialerFrom(source string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
}

func clientFrom(source string) *http.Client {
	return &http.Client{
		Transport:     &http.Transport{DialContext: dialerFrom(source).DialContext, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func TestTrustedProxies(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	const proxy, direct = "127.0.0.2", "127.0.0.3"
	const spec = `{'listeners': [{'name': 'http', 'port': 8080, 'trusted_proxies': ['127.0.0.2', '10.0.0.0/8'], 'allow_from': [%s], 'routes': [
			{'path': '/old', 'redirect': {'path': '/new'}}, {'path': '/late', 'service': 'late'}, {'service': 'web'}]},
		{'name': 'proxy', 'port': 8081, 'accept_proxy': true, 'trusted_proxies': ['127.0.0.2', '10.0.0.0/8'], 'routes': [{'service': 'web'}]}]}`
	l.declare(spec, "")
	l.start()
	send := func(source, path, chain string) answer {
		return l.do(clientFrom(source), "GET", path, "X-Forwarded-For", chain, "X-Forwarded-Proto", "https", "X-Real-Ip", "forged")
	}
	described := func(a answer) string {
		return fmt.Sprint(a.Header["X-Forwarded-For"], a.Header["X-Forwarded-Proto"], a.Header.Get("X-Real-Ip"))
	}
	for _, c := range [][3]string{
		{proxy, "192.0.2.7", "[192.0.2.7] [https]"}, {proxy, "198.51.100.1, 2001:db8::7, 10.1.1.1", "[2001:db8::7] [https]"},
		{proxy, "198.51.100.1, [2001:db8::7]:443, 10.1.1.1:80", "[2001:db8::7] [https]"}, {proxy, "[2001:db8::7]", "[2001:db8::7] [https]"},
		{proxy, "198.51.100.1, 10.1.1.1, unknown", "[127.0.0.2] [https]"}, {direct, "192.0.2.7", "[127.0.0.3] [http]"},
	} {
		if got := described(send(c[0], "/", c[1])); got != c[2] {
			t.Errorf("%q from %s: %s, want %s", c[1], c[0], got, c[2])
		}
	}
	if got := send(proxy, "/old", "192.0.2.7").header.Get("Location"); got != "https://"+l.at(8080)+"/new" {
		t.Errorf("redirect to %q", got)
	}
	held := make(chan answer, 1)
	go func() { held <- send(proxy, "/late", "192.0.2.7") }()
	l.eventually("the request is held", func() bool { return l.traffic("late").held == 1 })
	l.serve("late", l.instance("late"))
	if got := described(<-held); got != "[192.0.2.7] [https]" {
		t.Errorf("held request: %s", got)
	}

	const header = "PROXY TCP4 192.0.2.7 192.0.2.1 1000 80\r\n"
	for _, c := range [][3]string{{proxy, header, `["192.0.2.7"]`}, {direct, "", `["127.0.0.3"]`}, {direct, header, "400 Bad request"}} {
		conn, err := dialerFrom(c[0]).Dial("tcp", l.at(8081))
		check(t, err)
		fmt.Fprint(conn, c[1])
		if _, body, err := newKeepAlive(conn).get(); !strings.Contains(body, c[2]) {
			t.Errorf("%q from %s: %q, %v", c[1], c[0], body, err)
		}
		conn.Close()
	}
	// A listed CDN can be in front of the proxy.
	for source, want := range map[string]string{"10.1.1.1": "198.51.100.1", "192.0.2.7": "192.0.2.7"} {
		conn, err := dialerFrom(proxy).Dial("tcp", l.at(8081))
		check(t, err)
		fmt.Fprintf(conn, "PROXY TCP4 %s 192.0.2.1 1000 80\r\nGET / HTTP/1.0\r\nHost: a\r\nX-Forwarded-For: 198.51.100.1\r\n\r\n", source)
		if body, err := io.ReadAll(conn); !strings.Contains(string(body), `"X-Forwarded-For":["`+want+`"]`) {
			t.Errorf("through %s: %q, %v", source, body, err)
		}
		conn.Close()
	}

	l.withoutReload(func() { l.declare(spec, `'192.0.2.0/24'`) })
	if in, out, other := send(proxy, "/", "192.0.2.7"), send(proxy, "/", "198.51.100.1"), send(direct, "/", "192.0.2.7"); in.status != 200 || out.status != 403 || other.err == nil {
		t.Errorf("allow_from: %+v, %+v, %+v", in, out, other)
	}
}

func TestHeaderLimits(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	const spec = `{%s 'listeners': [{'name': 'http', 'port': 8080, 'routes': [{'service': 'web'}]}]}`
	l.declare(spec, "")
	l.start()
	passes := func(n, size int) bool {
		var headers []string
		for i := range n {
			headers = append(headers, fmt.Sprint("H", i), strings.Repeat("x", size))
		}
		return len(l.do(clientFrom("127.0.0.1"), "GET", "/", headers...).Header) > n
	}
	if passes(1, 20<<10) || passes(120, 1) || !passes(90, 100) {
		t.Error("the default limits have changed")
	}
	l.applying(func() { l.declare(spec, `'max_header_kib': 64, 'max_headers': 300,`) })
	if got := fmt.Sprint(passes(1, 64<<10-200), passes(296, 200), passes(1, 70<<10), passes(340, 1)); got != "true true false false" {
		t.Errorf("requests at and above the limits pass: %s", got)
	}
}

// machine returns a fixed address whose /health fails while sick is set.
func (l *lab) machine(name string, sick *atomic.Bool) string {
	listener, instance := l.listen(name)
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" && (r.RequestURI != "/health?a=%20" || r.Host != "db.test" || sick.Load()) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprintf(w, `{"Instance": %q}`, name)
	}))
	return addressOf(instance)
}

func TestFixedAddressesAreChecked(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	var sick [2]atomic.Bool
	addresses := []string{l.machine("m0", &sick[0]), l.machine("m1", &sick[1])}
	const route = `{'backends': [{'addresses': ['%s']}], 'check': {'path': '/health?a=%%20', 'host': 'db.test', 'interval': '0.1s'}}`
	l.routes(route, addresses[0])
	l.start()
	l.withoutReload(func() { l.routes(route, strings.Join(addresses, `', '`)) })
	state := &berthv1.TaskState{}
	reported := func() haproxy.CheckReport {
		l.m.replica("replica").emitEvents(&hook.Task{Progress: func(kind, message string) {
			state.Events = append(state.Events, &berthv1.TaskEvent{Type: kind, Message: message})
		}})
		return haproxy.LastCheckReport(state)
	}
	for i := range sick {
		sick[i].Store(true)
		l.eventually("the address is reported", func() bool { return reported() == haproxy.CheckReport{Addresses: addresses[i] + " (status 503)"} })
		if got := l.spread(6, "/"); got[fmt.Sprint("m", 1-i)] != 6 {
			t.Errorf("while m%d fails: %v", i, got)
		}
		sick[i].Store(false)
		l.eventually("both addresses answer", func() bool { return reported().Addresses == "" && len(l.spread(6, "/")) == 2 })
	}
	sick[0].Store(true)
	sick[1].Store(true)
	l.eventually("the route is reported", func() bool { return reported().WholeRoute })
	l.routes(`{'backends': [{'addresses': ['%s']}], 'check': {'interval': '2s'}, 'backend_tls': {'server_name': 'db.test', 'ca': %q}}`, addresses[0], newTestCA(t).pem())
	l.eventually("the handshake is reported", func() bool { return reported().Addresses == addresses[0]+" (TLS handshake failed)" })
}
