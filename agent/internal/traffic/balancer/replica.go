package balancer

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	reportInterval = 2 * time.Second
	// resyncInterval is also the delay before a rejected configuration is tried again.
	resyncInterval = 10 * time.Second
	// retryInterval follows a failure to reach HAProxy, which is normal while it starts.
	retryInterval = 100 * time.Millisecond
	// pollInterval separates the samples during a drain and after a wake-up.
	pollInterval = 25 * time.Millisecond
)

// outcome is the result of the latest change of the configuration.
type outcome struct {
	configID string // a Config.Revision
	// problem is why the desired configuration is not in use.
	problem string
	// portInUse is set if the problem is a conflict that another node may not have.
	portInUse bool
}

// replica controls one HAProxy.
type replica struct {
	m               *Manager
	id              string // of the allocation
	namespace, name string // of the load balancer, or of a sidecar's job
	job             string
	svidTopic       *berthv1.Topic
	metrics         *metrics
	program         string
	client          haproxy.Client
	log             *slog.Logger
	wakeSocket      net.PacketConn
	onOutcome       func()

	alloc atomic.Pointer[berthv1.Alloc]
	group atomic.Pointer[meshGroup] // nil for a load balancer
	// memoryMiB is the task's limit.
	memoryMiB atomic.Uint64
	// serving is set once HAProxy has answered.
	serving atomic.Bool
	// staleAt is when the latest identity should long have been replaced. It is nil without one.
	staleAt atomic.Pointer[time.Time]
	outcome atomic.Pointer[outcome]
	// failing holds the latest result of Config.Failing, a haproxy.CheckReport.
	failing atomic.Value
	// reported and reportedFailing are the last values that became events. Only the task's goroutine uses them.
	reported        *outcome
	reportedFailing haproxy.CheckReport

	changed, woken, stop chan struct{} // capacity 1
	drainRequests        chan *drain
	// prepared is closed when HAProxy can start, and done when run has returned.
	prepared, done chan struct{}

	// Only run uses the remaining fields.
	sub *discovery.Subscription
	// accepted is the input of the last configuration that HAProxy accepted.
	accepted *haproxy.Input
	config   *haproxy.Config // the content of the configuration file; nil before the first
	unsaved  bool            // inputFile is older than the configuration file
	rejected rejection
	// limited is when limitWorkers last ran.
	limited time.Time
	drains  []*drain
	traffic
}

// newReplica prepares a replica's directory. running reports whether HAProxy is already running there.
func newReplica(m *Manager, t *hook.Task, name, dir string, running bool) (*replica, error) {
	r := &replica{
		m: m, id: t.ID, namespace: t.Job.GetNamespace(), name: name, program: haproxy.Path(), client: haproxy.Client{Dir: dir},
		log: m.cfg.Log.With("alloc", t.ID, "job", t.Job.GetName()), onOutcome: t.Wake,
		job: cmp.Or(t.Job.GetParent(), t.Job.GetName()), svidTopic: berthv1.SVIDTopic(t.ID, t.Spec.GetName(), ""), metrics: m.metrics,
		changed: make(chan struct{}, 1), woken: make(chan struct{}, 1), stop: make(chan struct{}, 1),
		drainRequests: make(chan *drain), prepared: make(chan struct{}), done: make(chan struct{}),
		traffic: traffic{adopt: running, since: time.Now(), services: map[string]*serviceTraffic{}, denied: map[haproxy.Denial]uint64{}},
	}
	r.alloc.Store(t.Assigned)
	r.memoryMiB.Store(t.Spec.GetResources().GetMemoryMib())
	if r.group.Store(meshGroupOf(t)); r.isSidecar() {
		r.metrics = m.sidecarMetrics
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	// Workers connect to sockets in the directory, and cannot read its files.
	if err := os.Chmod(dir, 0o711); err != nil {
		return nil, err
	}
	r.accepted = r.load()
	err := r.client.WithSocket(haproxy.WakeSocket, func(path string) (err error) {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if r.wakeSocket, err = net.ListenPacket("unixgram", path); err != nil {
			return err
		}
		if err = os.Chmod(path, 0o666); err != nil {
			r.wakeSocket.Close()
		}
		return err
	})
	return r, err
}

func (r *replica) path(name string) string { return filepath.Join(r.client.Dir, name) }

// run controls the replica until ctx is cancelled or stop is signalled.
func (r *replica) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	r.sub = r.m.cfg.Catalog.Subscribe()
	defer func() {
		cancel()
		r.wakeSocket.Close()
		wg.Wait()
		r.sub.Close()
		r.unpinAll()
	}()
	wg.Go(func() {
		r.m.cfg.Resources.Source(traffickind.LoadBalancer.Name)(ctx, func(key controller.Key) {
			if key.Namespace == r.namespace && key.Name == r.name {
				wake.Signal(r.changed)
			}
		})
	})
	wg.Go(r.receiveWakeUps)
	r.loop(ctx)
}

// receiveWakeUps signals a wake-up immediately, and again after pollInterval: HAProxy sends the datagram
// before it counts the request. Meanwhile the socket's buffer fills, and HAProxy drops further datagrams.
func (r *replica) receiveWakeUps() {
	for buffer := make([]byte, 1); ; {
		_ = r.wakeSocket.SetReadDeadline(time.Time{})
		if _, _, err := r.wakeSocket.ReadFrom(buffer); err != nil {
			return
		}
		wake.Signal(r.woken)
		time.Sleep(pollInterval)
		_ = r.wakeSocket.SetReadDeadline(time.Now().Add(time.Millisecond))
		for err := error(nil); err == nil; {
			_, _, err = r.wakeSocket.ReadFrom(buffer)
		}
		wake.Signal(r.woken)
	}
}

func (r *replica) loop(ctx context.Context) {
	interval := r.m.reportInterval
	if r.isSidecar() {
		interval = r.m.sidecarReportInterval
	}
	resync, report := time.NewTimer(0), time.NewTicker(interval)
	defer resync.Stop()
	defer report.Stop()
	reconcile := func() {
		resync.Reset(resyncInterval)
		if err := r.reconcile(ctx); err != nil {
			r.log.Debug("cannot update HAProxy; retrying", "error", err)
			resync.Reset(retryInterval)
		}
	}
	var poll <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.stop:
			return
		case <-r.changed:
			reconcile()
		case <-r.sub.C:
			reconcile()
		case <-resync.C:
			reconcile()
		case d := <-r.drainRequests:
			r.startDrain(d)
			reconcile()
			r.checkDrains(ctx)
		case <-poll:
			poll = nil
			r.checkDrains(ctx)
		case <-r.woken:
			if r.sample(ctx) == nil && r.urgent() {
				r.report()
			}
		case <-report.C:
			// A replica that cannot be measured reports nothing, which differs from being idle.
			if r.sample(ctx) == nil {
				r.report()
			}
		}
		if poll == nil && r.draining() {
			poll = time.After(r.drainPoll())
		}
	}
}
