package balancer

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSidecarRoutes(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l, url := newMeshLab(t), "http://"+upstreamAt(0)
	for _, service := range []string{"api", "other"} {
		l.policy(service, allowWeb)
	}
	appA := l.app("a")
	a, b, other := l.callee("api", "http", appA.ServiceInstance, "v1"), l.callee("api", "http", l.instance("b"), "v2"), l.callee("other", "http2", l.instance("other"))
	l.route("api", `{'path': '/wait', 'service': 'api', 'timeout': '0.05s'}, {'backends': [{'service': 'api', 'tag': 'v1', 'weight': 3}, {'service': 'api', 'tag': 'v2'}]}`, a, b)
	l.route("other", "")
	l.caller("api:http", "other:http2")

	got := l.get(url, "X-Forwarded-For", "192.0.2.7")
	if got.Header.Get("Spiffe-Id") != "spiffe://c1/ns/default/job/web/group/g/task/berth-mesh" || got.Header.Get("X-Forwarded-For") != "192.0.2.7" {
		t.Errorf("the service saw %+v", got)
	}
	if counts := l.spread(200, url); counts["a"] < 145 || counts["a"] > 155 || counts["a"]+counts["b"] != 200 {
		t.Errorf("weights 3:1 led to %v", counts)
	}
	if got := l.get(url + "/wait"); got.status != http.StatusGatewayTimeout {
		t.Errorf("a slow request: %+v", got)
	}
	l.eventually("the calls are reported", func() bool { sum := l.traffic("api"); return sum.finished >= 202 && sum.errors > 0 })

	// The runtime API adds a meshed instance.
	before, h2 := l.workersOf("web"), &http.Client{Transport: &http.Transport{Protocols: new(http.Protocols)}}
	h2.Transport.(*http.Transport).Protocols.SetUnencryptedHTTP2(true)
	l.route("other", "", other)
	if got := l.do(h2, "GET", "http://"+upstreamAt(1)); got.Instance != "other" || got.Proto != "HTTP/2.0" || l.workersOf("web")[0] != before[0] {
		t.Errorf("HTTP/2 to a new instance: %+v; workers %v, before %v", got, l.workersOf("web"), before)
	}

	appA.server.Close()
	if counts := l.spread(20, url); counts["b"] != 20 {
		t.Errorf("with a dead task behind a sidecar: %v", counts)
	}

	impostor := &berthv1.ServiceInstance{Namespace: "default", Service: "api", AllocId: "x", Address: l.address, Port: other.GetPort(), Ready: true, Mesh: true}
	l.changing("web", func() { l.route("api", `{'service': 'api', 'retries': 0}`, impostor) })
	if got := l.get(url); got.status != http.StatusServiceUnavailable {
		t.Errorf("another service at the instance's address: %+v", got)
	}
}

func (l *meshLab) workersOf(alloc string) []int {
	p, err := l.m.replica(alloc).client.Processes(l.t.Context())
	check(l.t, err)
	return p.Workers
}

func TestOutlierEjection(t *testing.T) {
	l := newLab(t)
	listener, bad := l.listen("bad")
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"Instance": "bad"}`, http.StatusInternalServerError)
	}))
	good := l.instance("good")
	l.serve("web", good)
	l.routes(`{'service': 'web', 'eject_after': 3, 'eject_for': '3600s'}`)
	l.start()
	l.serve("web", good, bad) // through the runtime API
	l.eventually("the bad instance gets a request", func() bool { return l.get("/").Instance == "bad" })
	if counts := l.spread(40, "/"); counts["bad"] != 2 {
		t.Errorf("after its first error: %v", counts)
	}
	l.serve("web", bad)
	l.eventually("the ejected instance is used, because there is no other", func() bool { return l.get("/").Instance == "bad" })

	l.serve("web", good, bad)
	l.applying(func() { l.routes(`{'service': 'web', 'eject_after': 1, 'eject_for': '1s'}`) })
	for range 2 {
		l.eventually("the instance returns", func() bool { return l.get("/").Instance == "bad" })
	}
}

func TestRotationAndUpgradeDropNoConnection(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l, dir := newMeshLab(t), t.TempDir()
	program, err := os.ReadFile(haproxy.Path())
	check(t, err)
	install := func() {
		check(t, os.WriteFile(filepath.Join(dir, "new"), program, 0o755))
		check(t, os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, "haproxy")))
	}
	install()
	t.Setenv("PATH", dir)
	l.policy("api", allowWeb)
	l.policy("db", allowWeb)
	api := l.callee("api", "http", l.instance("api"))
	l.route("api", `{'service': 'api', 'retries': 0}`, api)
	l.route("db", "", l.callee("db", "tcp", l.echo("db")))
	l.caller("api:http", "db:tcp")
	long := &rawCaller{}
	check(t, long.connect(upstreamAt(1)))
	defer long.conn.Close()
	if !long.ping() {
		t.Fatal("no answer through the sidecars")
	}
	stop := l.postUntilStopped("http://" + upstreamAt(0))

	services := map[string][]string{"web": nil, "api": {"api"}, "db": {"db"}}
	for range 3 {
		l.identify("web", berthv1.MeshTask)
		svid := l.identify("api", berthv1.MeshTask, "api")
		l.eventually("the service presents its new certificate", func() bool {
			conn, err := tls.Dial("tcp", addressOf(api), l.ca.clientTLS(svid, "api"))
			check(t, err)
			defer conn.Close()
			return encodePEM("CERTIFICATE", conn.ConnectionState().PeerCertificates[0].Raw) == svid.GetChain()
		})
	}
	for alloc := range services {
		if workers := l.workersOf(alloc); len(workers) != 1 {
			t.Errorf("after new certificates, %s has the workers %v", alloc, workers)
		}
	}

	install()
	installed, _ := os.Stat(filepath.Join(dir, "haproxy"))
	for alloc := range services {
		wake.Signal(l.m.replica(alloc).changed)
		l.eventually("the worker runs the new program", func() bool {
			info, _ := l.m.replica(alloc).client.Info(t.Context())
			running, _ := os.Stat(fmt.Sprintf("/proc/%d/exe", info.PID))
			return os.SameFile(running, installed)
		})
	}
	stop()
	if !long.ping() {
		t.Error("the long connection was dropped")
	}

	// The caller presents its newest certificate on a new connection.
	l.know(&berthv1.Known{Topic: berthv1.SVIDTopic("web", berthv1.MeshTask, ""), Svid: l.ca.issue("/ns/default/job/stranger", time.Hour)})
	l.eventually("the new identity is refused", func() bool { return !(rawCaller{}).echoes(upstreamAt(1)) })
}

// postUntilStopped sends requests that nothing may retry, on new and on kept connections.
func (l *lab) postUntilStopped(url string) (stop func()) {
	var wg sync.WaitGroup
	done := make(chan struct{})
	for _, client := range []*http.Client{l.client, {Transport: &http.Transport{DisableKeepAlives: true}}} {
		wg.Go(func() {
			for {
				if got := l.do(client, "POST", url); got.status != http.StatusOK {
					l.t.Errorf("a request failed: %+v", got)
				}
				select {
				case <-done:
					return
				case <-time.After(time.Millisecond):
				}
			}
		})
	}
	stop = sync.OnceFunc(func() { close(done); wg.Wait() })
	l.t.Cleanup(stop)
	return stop
}

func TestGateway(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l := newMeshLab(t)
	l.policy("api", &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{LoadBalancer: "www"}}})
	l.policy("billing", &berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Job: "web", Paths: []string{"/v1"}}}})
	l.serve("api", l.callee("api", "http", l.instance("api")))
	l.serve("vm", l.instance("vm"))
	l.know(&berthv1.Known{Topic: berthv1.SVIDTopic("replica", haproxy.TaskName, ""), Svid: l.ca.issue("/ns/default/load_balancer/www", time.Hour, "billing")})
	l.declare(`{'listeners': [{'name': 'out', 'port': 8080, 'allow_from': ['127.0.0.7', '10.0.0.0/8'], 'routes': [{'service': 'api'}]},
		{'name': 'in', 'port': 8081, 'mesh_service': 'billing', 'routes': [{'service': 'vm'}]}]}`)
	grant := l.base.Assigned.GetAssignment()
	grant.Ports = append(grant.Ports, &berthv1.PortGrant{Name: "p8081", Port: 8081, HostAddress: l.address})
	l.run(l.base)
	l.route("billing", "", &berthv1.ServiceInstance{Namespace: "default", Service: "billing", AllocId: "replica", Address: l.address, Port: 8081, Ready: true, Mesh: true})
	l.caller("billing:http")

	from := func(source string) *http.Client {
		return &http.Client{Transport: &http.Transport{DialContext: (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}).DialContext}}
	}
	if got := l.do(from("127.0.0.7"), "GET", "/"); got.Header.Get("Spiffe-Id") != "spiffe://c1/ns/default/load_balancer/www" {
		t.Errorf("from an allowed address to the mesh: %+v", got)
	}
	if got := l.do(from("127.0.0.8"), "GET", "/"); got.err == nil {
		t.Errorf("from another address: %+v", got)
	}
	if got := l.get("http://" + upstreamAt(0) + "/v1"); got.Instance != "vm" || !strings.Contains(got.Header.Get("Spiffe-Id"), "/job/web/") {
		t.Errorf("from the mesh to the VM: %+v", got)
	}
	if got := l.get("http://" + upstreamAt(0) + "/admin"); got.status != http.StatusForbidden {
		t.Errorf("a path outside the policy: %+v", got)
	}
	if got := l.get("http://" + l.at(8081) + "/v1"); got.err == nil {
		t.Errorf("without TLS: %+v", got)
	}
}
