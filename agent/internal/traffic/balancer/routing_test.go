package balancer

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMatching(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	for _, name := range []string{"header", "api", "shop", "wild", "odd"} {
		l.serve(name, l.instance(name))
	}
	l.routes(`{'host': 'shop.example.com', 'headers': {'X-Beta': 'a, \'b\' %%[src] #', 'X-Two': '2'}, 'service': 'header'},
		{'host': 'shop.example.com', 'path': '/api/', 'service': 'api'}, {'host': 'shop.example.com', 'service': 'shop'},
		{'host': '*.example.com', 'service': 'wild'}, {'path': '/a$(b),\u0027c', 'service': 'odd'}`)
	l.start()
	for _, c := range []struct {
		host, path string
		headers    []string
		want       string
	}{
		{"shop.example.com", "/", nil, "shop"},
		{"SHOP.example.com.:8080", "/", nil, "shop"},
		{"shop.example.com", "/api", nil, "api"},
		{"shop.example.com", "/api/v1?x=1", nil, "api"},
		{"shop.example.com", "/apis", nil, "shop"},
		{"shop.example.com", "/ap", nil, "shop"},
		{"shop.example.com", "/api", []string{"x-beta", `a, "b" %[src] #`, "X-Two", "2"}, "header"},
		{"shop.example.com", "/api", []string{"x-beta", `a, "b" %[src] #`}, "api"},
		{"a.b.example.com", "/", nil, "wild"},
		{"example.com", "/", nil, ""},
		{"badexample.com", "/", nil, ""},
		{"other", "/a$(b),'c/d", nil, "odd"},
	} {
		got := l.get(c.path, append(c.headers, "Host", c.host)...)
		if got.Instance != c.want || c.want == "" && got.status != http.StatusNotFound || c.want != "" && got.URI != c.path {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestHeadersThatExceedAMapEntry(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	for _, name := range []string{"first", "long", "rest"} {
		l.serve(name, l.instance(name))
	}
	value := "a" + strings.Repeat(" ", 1022) + "z"
	// conditions returns n headers of a route and of a request.
	conditions := func(n int) (route []byte, request []string) {
		headers := map[string]string{}
		for i := range n {
			name := fmt.Sprint("H", i)
			headers[name], request = value, append(request, name, value)
		}
		route, err := json.Marshal(headers)
		check(t, err)
		return route, request
	}
	longest, _ := conditions(16)
	long, request := conditions(13)
	l.routes(`{'path': '/first', 'service': 'first'}, {'host': %q, 'path': %q, 'headers': %s, 'service': 'first'},
		{'path': '/a', 'headers': %s, 'service': 'long'}, {'path': '/b', 'headers': %[4]s, 'service': 'long'}, {'service': 'rest'}`,
		strings.Repeat("a.", 126)+"a", "/"+strings.Repeat("$", 511), longest, long)
	l.start()
	for i, c := range []struct {
		path    string
		headers []string
		want    string
	}{
		{"/a", request, "long"}, {"/b", request, "long"}, {"/first", request, "first"}, {"/c", request, "rest"},
		{"/a", request[2:], "rest"}, {"/a", slices.Concat(request[2:], []string{"H0", value[:1] + value[2:]}), "rest"},
	} {
		if got := l.get(c.path, c.headers...); got.Instance != c.want {
			t.Errorf("case %d: status %d from %q (%v), want %s", i, got.status, got.Instance, got.err, c.want)
		}
	}
}

func TestRedirectsAndRewrites(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	l.routes(`{'path': '/secure', 'redirect': {'scheme': 'https'}}, {'path': '/port', 'redirect': {'scheme': 'https', 'port': 8443, 'status': 302}},
		{'path': '/old', 'redirect': {'path': '/new'}}, {'path': '/away', 'redirect': {'host': 'b.example.com', 'port': 80, 'path': '/'}},
		{'path': '/strip', 'service': 'web', 'rewrite': {'path': '/'}},
		{'path': '/v1', 'service': 'web', 'rewrite': {'path': '/v2/%%41', 'host': 'inner', 'request_headers': {'X-Set': '%%[src] \' \\ $HOME #', 'X-Drop': ''},
			'response_headers': {'X-Out': 'yes', 'Server': ''}}},
		{'service': 'web'}`)
	l.start()
	for path, want := range map[string]string{
		"/secure/a?b=c": "308 https://a.example.com/secure/a?b=c", "/port": "302 https://a.example.com:8443/port",
		"/old": "308 http://a.example.com:8080/new", "/old/x?y": "308 http://a.example.com:8080/new/x?y", "/away/x": "308 http://b.example.com/x",
	} {
		if got := l.get(path, "Host", "a.example.com:8080"); fmt.Sprint(got.status, " ", got.header.Get("Location")) != want {
			t.Errorf("%s: got %+v, want %s", path, got, want)
		}
	}
	for path, want := range map[string]string{"/strip": "/", "/strip/": "/", "/strip/a?b": "/a?b", "/v1?q": "/v2/%41?q", "/v1/x": "/v2/%41/x"} {
		if got := l.get(path); got.URI != want {
			t.Errorf("%s: got %+v, want %s", path, got, want)
		}
	}
	got := l.get("/v1", "Host", "outer", "X-Drop", "1", "X-Set", "client")
	if got.Host != "inner" || got.Header.Get("X-Forwarded-Host") != "outer" || fmt.Sprint(got.Header["X-Set"], got.Header["X-Drop"]) != `[%[src] " \ $HOME #] []` ||
		got.header.Get("X-Out") != "yes" || got.header.Get("Server") != "" {
		t.Errorf("rewritten headers: %+v", got)
	}
	got = l.get("/", "X-Forwarded-For", "192.0.2.1", "X-Forwarded-Proto", "https", "X-Forwarded-Host", "192.0.2.1", "Forwarded", "for=192.0.2.1", "X-Real-IP", "192.0.2.1")
	if strings.Contains(got.body, "192.0.2.1") || fmt.Sprint(got.Header["X-Forwarded-For"], got.Header["X-Forwarded-Proto"]) != "[127.0.0.1] [http]" {
		t.Errorf("the client's own forwarding headers: %+v", got.Header)
	}
	got = l.get("/", "X_Forwarded_For", "192.0.2.1", "X-Forwarded_Host", "192.0.2.1", "X_Real_IP", "192.0.2.1", "Connection", "X-Forwarded-For", "X_Other", "1")
	if strings.Contains(got.body, "192.0.2.1") || got.Header.Get("Connection") != "" || got.Header.Get("X_other") != "1" {
		t.Errorf("headers that could replace or remove the forwarding headers: %+v", got.Header)
	}
	if got := exchange(t, l.dial(8080), "GET /old HTTP/1.0\r\n\r\n"); !strings.Contains(got, " 400 ") {
		t.Errorf("a redirect without a host: %s", got)
	}
}

func TestWeights(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	canary, arm, tagged, fixed := l.instance("canary"), l.instance("arm"), l.instance("tagged"), l.instance("fixed")
	canary.Ready, canary.Passing, canary.Canary, canary.CanaryPercent = false, true, true, 20
	amd := l.instance("amd")
	arm.Arch, amd.Arch, tagged.Tags = "arm64", "amd64", []string{"blue"}
	l.serve("rollout", l.instance("s1"), l.instance("s2"), canary)
	l.serve("mixed", arm, amd, tagged)
	l.routes(`{'path': '/canary', 'service': 'rollout'}, {'path': '/arch', 'service': 'mixed', 'arch_weights': {'amd64': 1, 'arm64': 3}},
		{'backends': [{'service': 'mixed', 'tag': 'blue', 'weight': 1}, {'addresses': ['%s'], 'weight': 3}, {'service': 'rollout', 'weight': 0}]}`, l.at(int(fixed.Port)))
	l.start()
	for path, want := range map[string]map[string]int{
		"/canary": {"s1": 80, "s2": 80, "canary": 40}, "/arch": {"amd": 50, "arm": 150}, "/": {"tagged": 50, "fixed": 150},
	} {
		if got := l.spread(200, path); !maps.EqualFunc(got, want, func(a, b int) bool { return a-b <= 4 && b-a <= 4 }) {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
	workers := l.workers()
	canary = proto.CloneOf(canary)
	canary.CanaryPercent = 100
	l.serve("rollout", l.instance("s3"), canary)
	l.eventually("the canary gets everything", func() bool { return l.spread(20, "/canary")["canary"] == 20 })
	if now := l.workers(); now[0] != workers[0] {
		t.Errorf("a change of instances reloaded HAProxy: workers %v, then %v", workers, now)
	}
}

// A replica that adds its servers at run time must agree with one that starts with them.
func TestHashingAndCookiesAgreeAcrossReplicas(t *testing.T) {
	t.Parallel()
	first, second := newLab(t), newLab(t)
	instances := []*berthv1.ServiceInstance{first.instance("a"), first.instance("b"), first.instance("c")}
	first.serve("web", instances...)
	for _, l := range []*lab{first, second} {
		l.routes(`{'path': '/source', 'service': 'web', 'balance': 'hash'}, {'path': '/path', 'service': 'web', 'balance': 'hash', 'hash': 'path'},
			{'path': '/user', 'service': 'web', 'balance': 'hash', 'hash': 'header:X-User'}, {'service': 'web', 'sticky_cookie': 'lb'}`)
		l.start()
	}
	second.serve("web", instances...)
	second.eventually("all instances answer", func() bool { return len(second.spread(6, "/")) == 3 })
	if a, b := first.spread(5, "/source"), second.spread(5, "/source"); len(a) != 1 || !maps.Equal(a, b) {
		t.Errorf("hash of the source: %v and %v", a, b)
	}
	for _, format := range []string{"/path/%d", "/user?%d"} {
		used := map[string]bool{}
		for n := range 40 {
			url, user := fmt.Sprintf(format, n), fmt.Sprint(n)
			a, b := first.get(url, "X-User", user).Instance, second.spread(2, url, "X-User", user)
			if used[a] = true; b[a] != 2 {
				t.Errorf("%s went to %s and %v", url, a, b)
			}
		}
		if len(used) != 3 {
			t.Errorf("%s used only %v", format, used)
		}
	}

	got := first.get("/")
	cookie, _, _ := strings.Cut(got.header.Get("Set-Cookie"), ";")
	if !strings.HasPrefix(cookie, "lb=") || strings.Contains(cookie, first.address) || !strings.Contains(got.header.Get("Set-Cookie"), "; Path=/; HttpOnly") {
		t.Fatalf("cookie: %q", got.header["Set-Cookie"])
	}
	if counts := second.spread(9, "/", "Cookie", cookie); counts[got.Instance] != 9 || second.get("/", "Cookie", cookie).header.Get("Set-Cookie") != "" {
		t.Errorf("the cookie of %s led to %v, or was set again", got.Instance, counts)
	}
	second.serve("web", second.instance("d"))
	second.eventually("the cookie is replaced", func() bool {
		got := second.get("/", "Cookie", cookie)
		return got.Instance == "d" && got.header.Get("Set-Cookie") != ""
	})
}

func TestLeastConnections(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	busy := l.app("busy")
	l.serve("web", busy.ServiceInstance)
	l.routes(`{'service': 'web', 'balance': 'least-connections'}`)
	l.start()
	l.later("/wait")
	<-busy.waiting
	l.serve("web", busy.ServiceInstance, l.instance("idle"))
	l.eventually("only the idle instance gets requests", func() bool { return l.spread(10, "/")["idle"] == 10 })
}

func TestAccessLog(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	l.declare(`{'access_log': true, 'listeners': [{'name': 'http', 'port': 8080, 'routes': [{'service': 'web'}]},
		{'name': 'raw', 'port': 8081, 'protocol': 'tcp', 'routes': [{'service': 'web'}]}]}`)
	l.start()
	exchange(t, l.dial(8080), "GET /a\"b\\/fail?secret HTTP/1.0\r\nHost: x\"y\r\n\r\n")
	exchange(t, l.dial(8081), "GET / HTTP/1.0\r\n\r\n")
	var lines []string
	l.eventually("both are logged", func() bool {
		b, _ := os.ReadFile(l.output)
		lines = strings.Split(strings.TrimSpace(string(b)), "\n")
		return len(lines) == 2
	})
	entries := map[any]map[string]any{}
	for _, line := range lines {
		var entry map[string]any
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		entries[entry["listener"]] = entry
	}
	e := entries["http"]
	if fmt.Sprint(e["client"], "|", e["host"], "|", e["method"], "|", e["path"], "|", e["status"], "|", e["route"]) != `127.0.0.1|x"y|GET|/a"b\/fail|400|http8080_0` ||
		!strings.HasPrefix(fmt.Sprint(entries["raw"]["instance"]), "web-") {
		t.Errorf("log:\n%s", strings.Join(lines, "\n"))
	}
	l.get("/", "Host", "[2001:db8::1]:8080")
	l.eventually("an IPv6 host is logged", func() bool {
		b, _ := os.ReadFile(l.output)
		return strings.Contains(string(b), `"host":"[2001:db8::1]"`)
	})
}
