package balancer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// responder returns an instance whose responses follow the parameters of the query, and a client for HTTP/2.
func (l *lab) responder(name string) (*berthv1.ServiceInstance, *http.Client) {
	listener, instance := l.listen(name)
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		number := func(key string) int { n, _ := strconv.Atoi(r.FormValue(key)); return n }
		w.Header().Set("Content-Type", "application/grpc+proto")
		if status := r.FormValue("header"); status != "" {
			w.Header().Set("Grpc-Status", status)
		}
		w.WriteHeader(max(number("status"), http.StatusOK))
		for range number("messages") {
			w.Write(make([]byte, number("size")))
			http.NewResponseController(w).Flush()
		}
		if status := r.FormValue("trailer"); status != "" {
			w.Header().Set(http.TrailerPrefix+"Grpc-Message", "13")
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", status)
		}
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(listener)
	l.t.Cleanup(func() { server.Close() })
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	return instance, &http.Client{Transport: transport, Timeout: time.Minute}
}

func TestGRPCStatusesInTrailers(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	instance, client := l.responder("rpc")
	l.serve("rpc", instance)
	l.routes(`{'service': 'rpc', 'backend_protocol': 'http2'}`)
	l.start()
	// Debian 12's HAProxy closes a backend connection if other calls' frames fill its buffer behind
	// trailers (https://github.com/haproxy/haproxy/issues/2388), so it gets one call at a time.
	version, err := haproxy.Probe(t.Context(), haproxy.Path())
	check(t, err)
	serial := strings.HasPrefix(version, "2.6.")
	var wg sync.WaitGroup
	for _, c := range []struct{ messages, size int }{{1, 0}, {1, 10}, {500, 7}, {3, 1 << 20}, {1, 16300}} {
		for _, status := range []int{0, 5, 13, 14} {
			wg.Go(func() {
				got := l.do(client, "POST", fmt.Sprintf("/?messages=%d&size=%d&trailer=%d", c.messages, c.size, status))
				if got.err != nil || len(got.body) != c.messages*c.size {
					t.Errorf("%+v with status %d: got %d bytes and %v", c, status, len(got.body), got.err)
				}
			})
			if serial {
				wg.Wait()
			}
		}
	}
	wg.Wait()
	reports := l.traffic("rpc").reports
	l.eventually("the calls are reported", func() bool { return l.traffic("rpc").reports > reports+1 })
	if s := l.traffic("rpc"); s.finished != 20 || s.errors != 10 {
		t.Errorf("%d errors in %d calls, want 10 in 20", s.errors, s.finished)
	}
}

func TestRefusalsAreReported(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	instance, client := l.responder("model")
	l.serve("model", instance)
	l.routes(`{'path': '/rpc', 'service': 'model', 'backend_protocol': 'http2'}, {'service': 'model'}`)
	l.start()
	for _, path := range []string{"/", "/?status=404", "/?status=500", "/rpc?header=13", "/?status=429", "/?status=503", "/rpc?header=8"} {
		check(t, l.do(client, "GET", path).err)
	}
	l.eventually("three refusals and three errors are reported", func() bool {
		var refused uint64
		s := l.traffic("model")
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, r := range l.reports {
			refused += r.GetRefused()
		}
		return s.finished == 7 && s.errors == 3 && refused == 3
	})
}

// awaitsRequest checks that an order lasts exactly as long as a request to an app.
func (l *lab) awaitsRequest(a *app, url string, order *berthv1.DrainAllocRequest) {
	response := l.later(url + "/wait")
	l.eventually("the request has arrived", func() bool { return len(a.waiting) > 0 })
	l.serve("api")
	order.AllocId, order.MinTimeout = a.GetAllocId(), durationpb.New(time.Hour)
	withdraw := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(l.t.Context(), limit)
		defer cancel()
		return l.m.Withdraw(ctx, order)
	}
	if err := withdraw(time.Second); !errors.Is(err, context.DeadlineExceeded) {
		l.t.Errorf("the drain did not wait for the request: %v", err)
	}
	close(a.release)
	check(l.t, (<-response).err)
	check(l.t, withdraw(time.Minute))
}

func TestGroupExtendsDrainTimeout(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.app("a")
	l.serve("api", a.ServiceInstance)
	l.routes(`{'service': 'api', 'drain_timeout': '0.05s'}`)
	l.start()
	l.awaitsRequest(a, "", &berthv1.DrainAllocRequest{})
}

func TestSidecarDrainsItsOwnCalls(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	l := newMeshLab(t)
	l.policy("api", allowWeb)
	a := l.app("a")
	l.route("api", "", l.callee("api", "http", a.ServiceInstance))
	l.caller("api:http")
	l.awaitsRequest(a, "http://"+upstreamAt(0), &berthv1.DrainAllocRequest{Inbound: true})
}
