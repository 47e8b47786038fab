package balancer

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withoutReload is like applying, and fails the test if the change starts a worker.
func (l *lab) withoutReload(change func()) {
	l.t.Helper()
	before := l.workers()[0]
	if l.applying(change); l.workers()[0] != before {
		l.t.Error("the change reloaded HAProxy")
	}
}

func TestWaitingRequestsSurviveTheirRoute(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	first := l.app("first")
	l.serve("first", first.ServiceInstance)
	l.serve("second", l.instance("second"))
	l.serve("third", l.instance("third"))
	const route = `{'service': '%s', 'max_instance_requests': 1}`
	l.routes(route, "missing")
	l.start()
	held := l.later("/wait")
	l.eventually("the request is held", func() bool { return l.traffic("missing").held == 1 })
	l.withoutReload(func() { l.routes(route, "first") })
	<-first.waiting
	queued := l.later("/")
	l.eventually("a request is queued", func() bool {
		stats, _ := l.runtime().Stats(t.Context(), 0)
		return slices.ContainsFunc(slices.Collect(maps.Values(stats)), func(s haproxy.Stat) bool { return s.Queued == 1 })
	})
	l.withoutReload(func() { l.routes(route, "second") })
	l.applying(func() { l.routes(route, "third") })
	close(first.release)
	if got := (<-held).Instance + " " + (<-queued).Instance + " " + l.get("/").Instance; got != "first first third" {
		t.Errorf("the held, queued and new requests reached %q", got)
	}
}

func TestNewRouteNeverReachesRemovedRoutesServers(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	addresses := []string{addressOf(l.instance("0")), addressOf(l.instance("1")), addressOf(l.instance("2"))}
	declare := func(n int) { l.routes(`{'path': '/%d', 'backends': [{'addresses': ['%s']}]}`, n, addresses[n%3]) }
	declare(0)
	l.start()
	for n := 1; n < suite.Size(5, 30); n++ {
		before := l.outcome()
		declare(n)
		l.eventually("the route is loaded", func() bool {
			for instance := range l.spread(20, fmt.Sprint("/", n)) {
				if instance != "" && instance != fmt.Sprint(n%3) {
					t.Fatalf("route %d reached instance %s", n, instance)
				}
			}
			return l.outcome() != before
		})
	}
}

func TestLargeConditionsAndCertificates(t *testing.T) {
	t.Parallel()
	l, ca := newLab(t), newTestCA(t)
	l.serve("web", l.instance("web"))
	l.certify("https", "a.test")
	value := strings.Repeat(`#;\E $<<`, 128)
	l.declare(`{'listeners': [{'name': 'https', 'port': 8443, 'tls': {}, 'routes': [{'service': 'web', 'headers': {'A': %q, 'B': %[1]q, 'C': %[1]q, 'D': %[1]q}}]}]}`, value)
	l.start()
	svid := ca.issue("/large", time.Hour, slices.Repeat([]string{"web"}, 1000)...)
	l.applying(func() { l.setCertificate("https", "a.test", svid.GetChain(), svid.GetKey()) })
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: trusting("web.default.berth", ca.cert), ForceAttemptHTTP2: true, DisableKeepAlives: true}}
	for last, want := range map[string]int{value: http.StatusOK, value[1:]: http.StatusNotFound} {
		if got := l.do(client, "GET", "https://"+l.at(8443), "A", value, "B", value, "C", value, "D", last); got.status != want {
			t.Errorf("status %d (%v), want %d", got.status, got.err, want)
		}
	}
}

func TestReloadFreesReplacedCertificates(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	renew := func() { l.certify("https", "a.test") }
	renew()
	l.declare(`{'listeners': [{'name': 'https', 'port': 8443, 'tls': {}, 'routes': [{'service': 'web'}]}]}`)
	l.start()
	check(t, l.runtime().WithSocket(haproxy.AdminSocket, func(path string) error {
		conn, err := net.Dial("unix", path)
		check(t, err)
		defer conn.Close()
		fmt.Fprintln(conn, "experimental-mode on; set var proc.commits int(510)")
		_, err = io.ReadAll(conn)
		return err
	}))
	l.withoutReload(renew)
	before := l.workers()[0]
	if l.applying(renew); l.workers()[0] == before {
		t.Error("the worker keeps the memory of all its certificates")
	}
	l.withoutReload(renew)
}

// churn changes a load balancer and two sidecars. The load balancer and the sidecar "web" call the sidecar "api".
type churn struct {
	*meshLab
	api    *berthv1.ServiceInstance
	random *rand.Rand
	sites  []string     // routes
	pids   map[int]bool // of all workers so far
}

var churnProxies = []string{"replica", "web", "api"}

func (c *churn) declareSites() {
	routes := strings.Join(append(slices.Clip(c.sites), `{'service': 'api'}`), ",")
	c.declare(`{'listeners': [{'name': 'http', 'port': 8080, 'routes': [%s]}, {'name': 'https', 'port': 8443, 'tls': {}, 'routes': [%[1]s]}]}`, routes)
}

// addSite adds a route of a random kind, and replaces a random one if there are eight.
func (c *churn) addSite(n int) {
	service := fmt.Sprint("site", c.random.IntN(3))
	kinds := []string{
		`'service': '%[2]s'`, `'service': '%[2]s', 'path': '/p[0-9]+', 'path_type': 'regex'`, `'service': '%[2]s', 'headers': {'X-Site': '%[1]d'}`,
		`'backends': [{'service': '%[2]s', 'weight': 1}, {'service': 'api', 'weight': 0}]`, `'service': '%[2]s', 'path': '/p%[1]d', 'rewrite': {'path': '/v%[1]d'}`,
		`'service': '%[2]s', 'rate_limit': 1%[1]d`, `'redirect': {'host': '%[2]s'}`,
	}
	if len(c.sites) == 8 {
		i := c.random.IntN(len(c.sites))
		c.sites = slices.Delete(c.sites, i, i+1)
	}
	c.sites = slices.Insert(c.sites, 0, fmt.Sprintf(`{'host': 's%[1]d.test', `+kinds[c.random.IntN(len(kinds))]+`}`, n, service))
	c.applying(c.declareSites)
	if got := c.get(fmt.Sprint("/p", n), "Host", fmt.Sprintf("s%d.test", n), "X-Site", fmt.Sprint(n)); got.Instance != service && !strings.Contains(got.header.Get("Location"), service) {
		c.t.Fatalf("route %s: %+v", c.sites[0], got)
	}
}

func (c *churn) allow(n int) {
	c.policy("api", &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Job: "replica"}, {Job: "web", Paths: []string{"/ws", fmt.Sprint("/p", n)}}}})
}

// change makes the nth change, and checks that it has taken effect.
func (c *churn) change(n int) {
	call := func(n int) answer { return c.get(fmt.Sprintf("http://%s/p%d", upstreamAt(0), n)) }
	switch n % 5 {
	case 0, 1:
		c.addSite(n)
	case 2:
		var config *tls.Config
		c.applying(func() { config = trusting("a.test", c.certify("https", "a.test")) })
		conn, err := tls.Dial("tcp", c.at(8443), config)
		check(c.t, err)
		conn.Close()
	case 3:
		c.changing("api", func() { c.allow(n) })
		if now, before := call(n), call(n-5); now.status != http.StatusOK || before.status != http.StatusForbidden {
			c.t.Fatalf("policy %d: %+v, %+v", n, now, before)
		}
	case 4:
		c.changing("web", func() { c.route("api", fmt.Sprintf(`{'path': '/p%d', 'service': 'site%d'}`, n, n%3), c.api) })
		if got := call(n); got.Instance != fmt.Sprint("site", n%3) {
			c.t.Fatalf("service route %d: %+v", n, got)
		}
	}
}

func anonymousKiB(pid int) (kib int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, text, _ := strings.Cut(string(status), "RssAnon:")
	fmt.Sscan(text, &kib)
	return kib
}

// memoryKiB returns the anonymous memory of all workers, and records them.
func (c *churn) memoryKiB() (total int) {
	for _, alloc := range churnProxies {
		p, err := c.m.replica(alloc).client.Processes(c.t.Context())
		check(c.t, err)
		for _, pid := range p.Workers {
			total, c.pids[pid] = total+anonymousKiB(pid), true
		}
	}
	return total
}

// post is like load, for both listeners and the sidecar. Neither the client nor HAProxy retries a POST.
func (c *churn) post() (stop func() uint64) {
	var stopped atomic.Bool
	var sent atomic.Uint64
	var wg sync.WaitGroup
	fresh := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: "a.test", InsecureSkipVerify: true}}}
	for url, client := range map[string]*http.Client{"https://" + c.at(8443): fresh, "/": c.client, "http://" + upstreamAt(0) + "/ws": c.client} {
		wg.Go(func() {
			for !stopped.Load() {
				start := time.Now()
				if got := c.do(client, "POST", url); got.Instance != "api" {
					c.t.Errorf("%s failed: %+v", url, got)
					return
				}
				sent.Add(1)
				time.Sleep(4 * time.Since(start)) // leaves CPU time for the changes
			}
		})
	}
	stop = func() uint64 { stopped.Store(true); wg.Wait(); return sent.Load() }
	c.t.Cleanup(func() { stop() })
	return stop
}

func newChurn(t *testing.T) *churn {
	c := &churn{meshLab: newMeshLab(t), random: rand.New(rand.NewPCG(4, 8)), pids: map[int]bool{}}
	for _, name := range []string{"site0", "site1", "site2"} {
		c.serve(name, c.instance(name))
	}
	c.allow(0)
	c.api = c.callee("api", "http", c.instance("api"))
	c.route("api", "", c.api)
	c.caller("api:http")
	c.identify("replica", haproxy.TaskName)
	c.certify("https", "a.test")
	c.declareSites()
	c.run(c.base)
	for _, alloc := range churnProxies {
		c.m.replica(alloc).memoryMiB.Store(parseJSON(t, &berthv1.Mesh{}, "{}").GetMemoryMib())
	}
	c.m.replica("replica").memoryMiB.Store(parseJSON(t, &berthv1.LoadBalancer{}, "{}").GetMemoryMib())
	c.eventually("the load balancer has joined the mesh", func() bool { return c.get("/").Instance == "api" && len(c.workers()) == 1 })
	return c
}

func TestManyChangesUnderWebSockets(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	c, changes := newChurn(t), suite.Size(10, 500)
	var sockets []*websocket.Conn
	open := func() {
		conn, _, err := websocket.Dial(t.Context(), "ws://"+[]string{c.at(8080), upstreamAt(0)}[len(sockets)%2]+"/ws", nil)
		check(t, err)
		t.Cleanup(func() { conn.CloseNow() })
		sockets = append(sockets, conn)
	}
	closed := map[*websocket.Conn]bool{}
	ping := func() {
		for _, conn := range sockets {
			conn.Write(t.Context(), websocket.MessageText, []byte("ping"))
			if _, b, _ := conn.Read(t.Context()); string(b) != "ping" {
				closed[conn] = true
			}
		}
	}
	for range 100 {
		open()
	}
	stop := c.post()
	memory, reloads := []int{c.memoryKiB()}, 0
	for n := 1; n <= changes; n++ {
		c.change(n)
		kib := c.memoryKiB()
		if now := len(c.pids) - len(churnProxies); now > reloads { // the worst case: no old worker can exit
			reloads = now
			t.Logf("change %d caused a reload", n)
			open()
			open()
		}
		if n%10 == 0 { // well within idle_timeout, even on a busy host
			ping()
		}
		if n%(changes/5) == 0 {
			memory = append(memory, kib)
		}
	}
	t.Logf("%d changes, %d requests, %d reloads, %d of %d WebSockets closed; KiB at the start and after each fifth: %v",
		changes, stop(), reloads, len(closed), len(sockets), memory)
	// Three kinds of route have no slot at first, and may later need more.
	if len(closed) > 0 || reloads > suite.Size(3, 10) {
		t.Error("the changes closed WebSockets or caused too many reloads")
	}
	if changes >= 500 && memory[5] > memory[3]*11/10 {
		t.Error("memory has not levelled off")
	}
}
