// Package udp runs the relays of the node's load balancer replicas. It is the allocation hook that writes a
// relay's configuration, keeps it up to date and collects its traffic.
//
// A relay is an ordinary task that outlives the agent, and keeps its last servers while no server of the
// cluster is reachable. A node without UDP listeners runs nothing.
package udp

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/traffic/udp/relay"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Helper is the relay. Its task runs the agent's executable under another name.
var Helper = reexec.Named(haproxy.RelayPath, func() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := relay.Run(ctx, ".", os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "cannot run the UDP relay:", err)
		return 1
	}
	return 0
})

// Hook is the hook. Set the exported fields before its first use.
type Hook struct {
	hook.SetupOnly
	Resources *resources.Cache
	Catalog   *discovery.Catalog
	Node      func() *berthv1.Node
	// Submit sends traffic samples to the leader. It must not block.
	Submit func(report *berthv1.UsageReport, urgent bool)

	replicas sync.Map // of *replica, by allocation
}

// Name implements hook.Hook.
func (*Hook) Name() string { return "udp relay" }

// PerTask implements hook.PerTask.
func (*Hook) PerTask() {}

// owner returns the name of the load balancer of which a task is a relay.
func owner(t *hook.Task) (name string, ok bool) {
	name, ok = strings.CutPrefix(t.Job.GetOwner(), traffickind.LoadBalancer.Name+"/")
	return name, ok && t.Spec.GetName() == haproxy.RelayTaskName
}

// Setup starts to configure a relay. The relay's check fails until it has a configuration.
func (h *Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	h.start(t)
	return h.Update(ctx, t)
}

// Recover resumes control of a running relay.
func (h *Hook) Recover(_ context.Context, t *hook.Task) error {
	h.start(t)
	return nil
}

// Update passes on a changed grant, and mounts the program.
func (h *Hook) Update(_ context.Context, t *hook.Task) (hook.Result, error) {
	if _, ok := owner(t); !ok {
		return hook.Result{}, nil
	}
	if r := h.replica(t.ID); r != nil {
		r.alloc.Store(t.Assigned)
	}
	program, err := os.Executable()
	return hook.Result{Mounts: []drivers.Mount{{Source: program, Destination: haproxy.RelayPath, ReadOnly: true}}}, err
}

// Refresh reports a rejected configuration, and the next accepted one, as a task event.
func (h *Hook) Refresh(_ context.Context, t *hook.Task, _ drivers.Driver) (hook.Refreshed, error) {
	r := h.replica(t.ID)
	if _, ok := owner(t); !ok || r == nil {
		return hook.Refreshed{}, nil
	}
	if problem := r.unreported.Swap(nil); problem != nil && *problem != "" {
		t.Progress(haproxy.EventRejected, *problem)
	} else if problem != nil {
		t.Progress(haproxy.EventLoaded, "the UDP listeners are open")
	}
	return hook.Refreshed{}, nil
}

// Withdraw returns when no relay sends to an allocation or waits for its replies. The relays follow
// discovery, in which the instances of a stopping allocation are not ready.
func (h *Hook) Withdraw(ctx context.Context, allocID string) error {
	var wg sync.WaitGroup
	for _, r := range h.replicas.Range {
		wg.Go(func() { r.(*replica).awaitUnused(ctx, allocID) })
	}
	wg.Wait()
	return ctx.Err()
}

func (h *Hook) replica(allocID string) *replica {
	value, _ := h.replicas.Load(allocID)
	r, _ := value.(*replica)
	return r
}

// start controls a task if it is a relay, after stopping the control of its previous run.
func (h *Hook) start(t *hook.Task) {
	name, ok := owner(t)
	if !ok {
		return
	}
	if previous := h.replica(t.ID); previous != nil {
		previous.stop()
		<-previous.done
	}
	stopped, stop := context.WithCancel(context.Background())
	r := &replica{
		hook: h, id: t.ID, namespace: t.Job.GetNamespace(), name: name, dir: t.Resolved.Dirs.Secrets, wake: t.Wake, stop: stop,
		changed: make(chan struct{}, 1), done: make(chan struct{}),
	}
	r.alloc.Store(t.Assigned)
	h.replicas.Store(r.id, r)
	t.Go(func(ctx context.Context) {
		defer close(r.done)
		defer h.replicas.CompareAndDelete(r.id, r)
		defer context.AfterFunc(ctx, stop)()
		r.run(stopped)
	})
}
