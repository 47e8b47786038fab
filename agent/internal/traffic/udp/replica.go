package udp

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/traffic/udp/relay"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	reportInterval = time.Second
	// withdrawTimeout bounds the wait for discovery and the last replies.
	withdrawTimeout = 10 * time.Second
	syncTimeout     = 5 * time.Second
	maxReportBytes  = 32 << 20
)

// replica controls one relay.
type replica struct {
	hook            *Hook
	id              string // of the allocation
	namespace, name string // of the load balancer
	dir             string
	wake, stop      func()
	changed, done   chan struct{}

	alloc atomic.Pointer[berthv1.Alloc]
	// last is the relay's latest report, or nil if it did not answer.
	last atomic.Pointer[relay.Report]
	// unreported is a changed problem that has yet to become a task event. "" is none.
	unreported atomic.Pointer[string]
	traffic

	// Only run uses the remaining fields.
	sub     *discovery.Subscription
	written []byte
	problem *string
}

// run controls the relay until ctx is cancelled.
func (r *replica) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		r.hook.Resources.Source(traffickind.LoadBalancer.Name)(ctx, func(key controller.Key) {
			if key.Namespace == r.namespace && key.Name == r.name {
				r.requestSync()
			}
		})
	})
	r.sub, r.since = r.hook.Catalog.Subscribe(), time.Now()
	defer r.sub.Close()
	ticker := time.NewTicker(reportInterval)
	defer ticker.Stop()
	for due := false; ; {
		lb := r.hook.Resources.Get(traffickind.LoadBalancer.Ref(r.namespace, r.name))
		spec := traffickind.LoadBalancer.Spec(lb)
		// A relay that cannot be measured reports nothing, which differs from being idle.
		if report := r.sync(ctx, traffickind.UDPPart(spec), traffickind.LoadBalancerStatus(lb)); report != nil {
			if r.count(spec, report); due {
				r.submit(spec)
			}
		}
		due = false
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-r.sub.C:
		case <-ticker.C:
			due = true
		}
	}
}

func (r *replica) requestSync() {
	wake.Signal(r.changed)
}

// sync updates the relay and returns its report, or nil if the relay is not running.
func (r *replica) sync(ctx context.Context, spec *berthv1.LoadBalancer, status *berthv1.LoadBalancerStatus) *relay.Report {
	config, err := r.desired(spec, status)
	if config != nil {
		err = r.write(config)
	}
	report := r.query(ctx)
	switch r.last.Store(report); {
	case err != nil:
		r.setProblem(err.Error())
	case report != nil && config != nil:
		r.setProblem(report.Problem)
	}
	return report
}

func (r *replica) write(config *relay.Config) error {
	data, err := json.Marshal(config)
	if err != nil || bytes.Equal(data, r.written) {
		return err
	}
	if err = atomicfile.Write(filepath.Join(r.dir, relay.ConfigFile), data, 0o644, atomicfile.NoSync); err == nil {
		r.written = data
	}
	return err
}

// query makes the relay load its configuration, and returns its report or nil.
func (r *replica) query(ctx context.Context) (report *relay.Report) {
	if err := (haproxy.Client{Dir: r.dir}).WithSocket(relay.SocketFile, func(path string) error {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(syncTimeout))
		return json.NewDecoder(io.LimitReader(conn, maxReportBytes)).Decode(&report)
	}); err != nil {
		return nil
	}
	return report
}

func (r *replica) setProblem(problem string) {
	if r.problem == nil || *r.problem != problem {
		r.problem = &problem
		r.unreported.Store(&problem)
		r.wake()
	}
}

// awaitUnused waits until the relay no longer reports an allocation, or withdrawTimeout has passed.
func (r *replica) awaitUnused(ctx context.Context, allocID string) {
	delay.Poll(ctx, withdrawTimeout, func() bool {
		report := r.last.Load()
		return report == nil || !slices.ContainsFunc(report.Servers, func(s relay.ServerReport) bool { return s.AllocID == allocID })
	})
}
