package balancer

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

// load sends requests without retries until stop is called, which returns how many succeeded.
func (l *lab) load() (stop func() uint64) {
	var stopped atomic.Bool
	var sent atomic.Uint64
	var wg sync.WaitGroup
	for client := range 6 {
		wg.Go(func() {
			for !stopped.Load() {
				conn, err := net.Dial("tcp", l.at(8080))
				if err != nil {
					l.t.Errorf("request failed: %v", err)
					return
				}
				conn.SetDeadline(time.Now().Add(time.Minute))
				for c, closing := newKeepAlive(conn), false; !closing && !stopped.Load(); {
					resp, body, err := c.get()
					if err != nil || resp.StatusCode != http.StatusOK {
						l.t.Errorf("request failed: %v, %q", err, body)
						stopped.Store(true)
						break
					}
					sent.Add(1)
					closing = resp.Close || client == 0
					time.Sleep(time.Duration(client*client) * 200 * time.Microsecond)
				}
				conn.Close()
			}
		})
	}
	stop = func() uint64 { stopped.Store(true); wg.Wait(); return sent.Load() }
	l.t.Cleanup(func() { stop() })
	return stop
}

func TestNoRequestFailsThroughChanges(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	current := l.app("i0")
	l.serve("web", current.ServiceInstance)
	const route = `{'service': 'web', 'retries': 0, 'rewrite': {'response_headers': {'X-Round%d': 'a new name needs a reload'}}}`
	l.routes(route, -1)
	l.start()
	stop := l.load()
	for round := range suite.Size(6, 60) {
		l.applying(func() { l.routes(route, round) })
		next := l.app(fmt.Sprint("i", round+1))
		if round%2 == 0 { // otherwise requests are held until the next instance is ready
			l.serve("web", current.ServiceInstance, next.ServiceInstance)
		}
		check(t, l.m.Drain(t.Context(), current.AllocId))
		current.server.Close()
		l.serve("web", next.ServiceInstance)
		l.eventually("the next instance answers", func() bool {
			stats, _ := l.runtime().Stats(t.Context(), 0)
			for key, stat := range stats {
				if strings.HasPrefix(key.Server, next.AllocId+"-") && stat.Responses[1] > 0 {
					return true
				}
			}
			return false
		})
		current = next
	}
	sent := stop()
	t.Logf("%d requests", sent)
	defer func() { t.Logf("reported: %+v", l.traffic("web")) }()
	l.eventually("the reports count every request", func() bool { s := l.traffic("web"); return s.finished == sent && s.errors == 0 })
	registry, page := prometheus.NewPedanticRegistry(), httptest.NewRecorder()
	registry.MustRegister(l.m)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/", nil))
	want := fmt.Sprintf(`berth_lb_requests_total{alloc="replica",code="2xx",load_balancer="www",namespace="default",service="web"} %g`, float64(sent))
	if !strings.Contains(page.Body.String(), want+"\n") {
		t.Errorf("the metrics lack %s:\n%s", want, page.Body)
	}
	l.eventually("the old workers have exited", func() bool { return len(l.workers()) == 1 })
}

func TestConnectionsOutliveReloads(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	old := l.app("old")
	l.serve("web", old.ServiceInstance)
	l.routes(`{'service': 'web', 'drain_timeout': '3600s'}`)
	l.start()
	idle := newKeepAlive(l.dial(8080))
	_, _, err := idle.get()
	check(t, err)
	socket, ping := l.webSocket()
	ping()
	l.applying(func() { l.routes(`{'service': 'web', 'drain_timeout': '3600s', 'retries': 0}`) })
	l.restartAgent(false)
	l.serve("web", old.ServiceInstance, l.instance("new"))

	drained := make(chan error, 1)
	go func() { drained <- l.m.Drain(t.Context(), "old") }()
	l.eventually("only the new instance gets requests", func() bool { return l.spread(6, "/")["new"] == 6 })
	if _, body, err := idle.get(); !strings.Contains(body, `"Instance":"new"`) {
		t.Errorf("idle connection of the old worker: %q, %v", body, err)
	}
	ping()
	select {
	case err := <-drained:
		t.Fatalf("Drain returned %v while an old worker has a WebSocket", err)
	case <-time.After(10 * pollInterval):
	}
	socket.CloseNow()
	check(t, <-drained)
	l.eventually("the old worker has exited", func() bool { return len(l.workers()) == 1 })
}

func TestOldWorkersAreBoundedByMemory(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	const route, reloads = `{'service': 'web', 'rewrite': {'response_headers': {'X-Round%d': 'a new name needs a reload'}}}`, 12
	l.routes(route, -1)
	l.start()
	limit := 10 * anonymousKiB(l.workers()[0]) >> 10 // a worker's size depends on HAProxy's version
	l.m.replica("replica").memoryMiB.Store(uint64(limit))
	stop := l.load()
	oldest, _ := l.webSocket()
	var pings []func()
	for round := range reloads {
		_, ping := l.webSocket()
		pings = append(pings, ping)
		l.applying(func() { l.routes(route, round) })
	}
	stop()
	if n := len(l.workers()); n < 4 || n > 9 {
		t.Errorf("%d workers in %d MiB", n, limit)
	}
	for _, ping := range pings[reloads-3:] {
		ping()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if _, _, err := oldest.Read(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("the oldest WebSocket is still open: %v", err)
	}
}

// Without a shortage of memory, no number of reloads closes a connection.
func TestWebSocketsOutliveManyReloads(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("web"))
	const route = `{'service': 'web', 'rewrite': {'response_headers': {'X-Round%d': 'a new name needs a reload'}}}`
	l.routes(route, -1)
	l.start()
	l.m.replica("replica").memoryMiB.Store(256)
	var pings []func()
	for range 100 {
		_, ping := l.webSocket()
		pings = append(pings, ping)
	}
	stop := l.load()
	for round := range 60 {
		l.applying(func() { l.routes(route, round) })
	}
	t.Logf("%d requests", stop())
	for _, ping := range pings {
		ping()
	}
	l.eventually("only the WebSockets' worker and the newest remain", func() bool { return len(l.workers()) == 2 })
}

func TestDrainTimeout(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	web := l.app("web")
	l.serve("web", web.ServiceInstance)
	l.routes(`{'service': 'web', 'drain_timeout': '0.1s'}`)
	l.start()
	slow := l.later("/wait")
	<-web.waiting
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	check(t, l.m.Drain(ctx, "unrelated"))
	check(t, l.m.Drain(ctx, "web"))
	close(web.release)
	check(t, (<-slow).err)

	// The instance returns once discovery has shown it stopping and then ready.
	next := l.later("/")
	l.eventually("a request is held", func() bool { return l.traffic("web").held == 1 })
	l.serve("web", l.instance("other"))
	<-next
	l.serve("web", web.ServiceInstance)
	l.eventually("the instance is back", func() bool { return l.get("/").Instance == "web" })
}

func TestAgentRestartWithoutServers(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.serve("web", l.instance("first"))
	l.certify("https", "a.test")
	l.declare(`{'listeners': [{'name': 'http', 'port': 8080, 'routes': [{'service': 'web'}]}, {'name': 'https', 'port': 8443, 'tls': {}, 'routes': [{'service': 'web'}]}]}`)
	l.start()
	l.serve("web", l.instance("second"))
	sent := uint64(0)
	l.eventually("the second instance answers", func() bool { sent++; return l.get("/").Instance == "second" })
	l.eventually("the requests are reported", func() bool { return l.traffic("web").requests == sent })
	workers := l.workers()
	l.restartAgent(true)
	if got := l.spread(3, "/"); got["second"] != 3 || fmt.Sprint(l.workers()) != fmt.Sprint(workers) {
		t.Errorf("after the restart: %v, workers %v instead of %v", got, l.workers(), workers)
	}
	l.eventually("only the new requests are reported", func() bool { return l.traffic("web").requests == sent+3 })
}

func TestPortInUseKeepsTheConfiguration(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	other, err := net.Listen("tcp", l.at(8081))
	check(t, err)
	defer other.Close()
	l.serve("web", l.instance("web"))
	l.routes(`{'service': 'web'}`)
	l.start()
	l.declare(`{'listeners': [{'name': 'other', 'port': 8081, 'routes': [{'service': 'web'}]}]}`)
	l.eventually("the conflict is reported", func() bool { return strings.Contains(l.outcome().problem, l.at(8081)) })
	if got := l.get("/"); got.Instance != "web" {
		t.Errorf("old listener: %+v", got)
	}
}

func TestStopFinishesRequests(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	web := l.app("web")
	l.serve("web", web.ServiceInstance)
	l.routes(`{'service': 'web'}`)
	l.start()
	idle := newKeepAlive(l.dial(8080))
	idle.get()
	slow := l.later("/wait")
	<-web.waiting
	check(t, l.process.Signal(syscall.SIGUSR1))
	l.eventually("the health check fails", func() bool { return l.get("http://"+l.at(7465)).err != nil })
	close(web.release)
	if resp, body, err := idle.get(); err != nil || resp.StatusCode != http.StatusOK || (<-slow).Instance != "web" {
		t.Errorf("requests to a stopping replica: %q, %v", body, err)
	}
}

func TestReplicaFailsOnNodeWhosePortIsInUse(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	squatter, err := net.Listen("tcp", l.at(8080))
	check(t, err)
	defer squatter.Close()
	l.serve("web")
	l.routes(`{'service': 'web'}`)
	task := l.startAgent()
	l.m.portTimeout = 0
	// The runner does not retry this code on the same node.
	if _, err := l.m.Setup(t.Context(), task); !problem.Is(err, problem.Unsupported) || !strings.Contains(err.Error(), "listens on "+l.at(8080)) {
		t.Errorf("Setup: %v", err)
	}
}
