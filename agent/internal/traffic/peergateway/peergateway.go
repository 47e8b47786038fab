// Package peergateway runs the node's replicas of gateways to peers. It is the allocation hook that writes a
// replica's first configuration, and it then reloads the running HAProxy after every change.
//
// HAProxy is an ordinary task that outlives the agent, and keeps its configuration while no server is
// reachable. A node without replicas runs nothing.
package peergateway

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Hook is the hook. Set the exported fields before its first use.
type Hook struct {
	hook.SetupOnly
	Catalog *discovery.Catalog
	Node    func() *berthv1.Node
	Log     *slog.Logger

	replicas sync.Map // of *replica, by allocation
}

// Name implements hook.Hook.
func (*Hook) Name() string { return "peer gateway" }

// PerTask implements hook.PerTask.
func (*Hook) PerTask() {}

func isReplica(t *hook.Task) bool {
	return strings.HasPrefix(t.Job.GetOwner(), traffickind.PeerGateway.Name+"/") && t.Spec.GetName() == haproxy.TaskName
}

// Setup waits for a replica's routes and identity, and writes its configuration.
func (h *Hook) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	if !isReplica(t) {
		return hook.Result{}, nil
	}
	if haproxy.Path() == "" {
		return hook.Result{}, haproxy.ErrNotInstalled
	}
	// The sticky bit keeps the workers from replacing the directory in which the agent writes.
	if err := os.Chmod(t.Resolved.Dirs.Secrets, 0o777|os.ModeSticky); err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	r, err := h.start(t)
	if err != nil {
		return hook.Result{}, hook.Transient(err)
	}
	for {
		select {
		case <-r.prepared:
			return r.result(), nil
		case <-r.changed:
			r.report(t)
		case <-ctx.Done():
			return hook.Result{}, ctx.Err()
		}
	}
}

// Recover resumes control of a running replica.
func (h *Hook) Recover(_ context.Context, t *hook.Task) (err error) {
	if isReplica(t) {
		_, err = h.start(t)
	}
	return err
}

// Update passes on a changed memory limit, and keeps the result of Setup.
func (h *Hook) Update(_ context.Context, t *hook.Task) (hook.Result, error) {
	if r := h.replica(t); r != nil {
		r.memoryMiB.Store(t.Spec.GetResources().GetMemoryMib())
		return r.result(), nil
	}
	return hook.Result{}, nil
}

// Refresh reports a rejected configuration, and the next accepted one, as a task event.
func (h *Hook) Refresh(_ context.Context, t *hook.Task, _ drivers.Driver) (hook.Refreshed, error) {
	if r := h.replica(t); r != nil {
		r.report(t)
	}
	return hook.Refreshed{}, nil
}

func (h *Hook) replica(t *hook.Task) *replica {
	value, _ := h.replicas.Load(t.ID)
	r, _ := value.(*replica)
	return r
}

// start runs a task's replica, after stopping the one of the task's previous run.
func (h *Hook) start(t *hook.Task) (*replica, error) {
	if previous := h.replica(t); previous != nil {
		previous.stop()
		<-previous.done
	}
	dir := filepath.Join(t.Resolved.Dirs.Secrets, haproxy.WorkDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	// Workers connect to sockets in the directory, and cannot read its files.
	if err := os.Chmod(dir, 0o711); err != nil {
		return nil, err
	}
	stopped, stop := context.WithCancel(context.Background())
	r := &replica{
		hook: h, alloc: t.Assigned, program: haproxy.Path(), client: haproxy.Client{Dir: dir}, log: h.Log.With("alloc", t.ID), wake: t.Wake, stop: stop,
		changed: make(chan struct{}, 1), prepared: make(chan struct{}), done: make(chan struct{}),
	}
	r.memoryMiB.Store(t.Spec.GetResources().GetMemoryMib())
	h.replicas.Store(t.ID, r)
	t.Go(func(ctx context.Context) {
		defer close(r.done)
		defer h.replicas.CompareAndDelete(r.alloc.GetId(), r)
		defer context.AfterFunc(ctx, stop)()
		r.run(stopped)
	})
	return r, nil
}
