package volumes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/inspect"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// fenceTimeout allows for a fence that waits for a lease to expire.
	fenceTimeout = 3 * time.Minute
	// fenceRenewal is far shorter than the hour for which Ceph keeps a blocklist entry.
	fenceRenewal = 5 * time.Minute
	// closeGrace is how long a node that has returned may take to close a fenced volume, if its
	// allocation was force-stopped or garbage-collected meanwhile and so has no exit to report.
	closeGrace = 5 * time.Minute
	// writerPoll is how often a volume is reconciled while a writer is fenced or on a silent node.
	writerPoll = 5 * time.Second

	// cannotFence starts the status reason of a volume whose fence has failed.
	cannotFence = "cannot fence the previous writer: "
)

// reconcileWriters removes the writers that have exited, and fences those on silent nodes that keep
// another allocation from opening the volume. It has its own controller, so that no copy delays it.
func (m *Manager) reconcileWriters(ctx context.Context, key controller.Key) (again time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	view := m.cfg.Store.View()
	v := volumerules.Find(view, key.Namespace, key.Name)
	again, err = m.releaseStranded(ctx, view, v)
	fencing := false
	for _, w := range v.GetState().GetWriters() {
		if w.GetFenceTime() != nil || view.Node(w.GetNodeId()).Silent() {
			again = writerPoll
		}
		switch {
		case w.GetFenceTime() != nil:
			err = cmp.Or(m.maintainFence(ctx, view, v, w), err)
		case exited(view, w):
			err = cmp.Or(m.dropWriter(ctx, v, w), err)
		case view.Node(w.GetNodeId()).Silent() && !w.GetReadOnly():
			fencing, err = true, cmp.Or(m.cutOff(ctx, view, v, w), err)
		}
	}
	if !fencing && strings.HasPrefix(v.GetStatusReason(), cannotFence) { // the writer's node has returned
		err = cmp.Or(m.set(ctx, v, func(next *berthv1.Volume) { next.StatusReason = "" }), err)
	}
	return again, err
}

// exited reports whether a writer's agent has reported the exit of its allocation. The allocation of a
// silent node was declared over by someone else, so its writer is fenced if that is possible.
func exited(view *state.View, w *berthv1.VolumeWriter) bool {
	a, node := view.Alloc(w.GetAllocId()), view.Node(w.GetNodeId())
	return (a == nil || a.Ended()) && !node.Silent() || w.GetReadOnly() && (a == nil || a.Ended() || node == nil)
}

func removeWriter(v *berthv1.Volume, allocID string) {
	v.State.Writers = slices.DeleteFunc(v.State.Writers, func(w *berthv1.VolumeWriter) bool { return w.GetAllocId() == allocID })
}

// dropWriter removes a writer, unless its entry has changed.
func (m *Manager) dropWriter(ctx context.Context, v *berthv1.Volume, w *berthv1.VolumeWriter) error {
	m.renewed.Delete(v.GetState().GetId() + w.GetAllocId())
	return m.set(ctx, v, func(next *berthv1.Volume) {
		if proto.Equal(volumerules.WriterOf(next, w.GetAllocId()), w) {
			removeWriter(next, w.GetAllocId())
		}
	})
}

// fencer returns another node that can fence a writer.
func fencer(view *state.View, v *berthv1.Volume, w *berthv1.VolumeWriter) (string, error) {
	pool := v.GetState().GetPool()
	return nodeIn(view, volumerules.Place{Pool: pool}, v.GetState().GetId(), func(n *berthv1.Node) bool {
		return volumerules.NodePool(n, pool).GetFences() && (n.GetId() != w.GetNodeId() || w.GetClosed())
	})
}

// neededElsewhere reports whether a writer delays a volume's destruction, or an allocation on a node that responds.
func neededElsewhere(view *state.View, v *berthv1.Volume, w *berthv1.VolumeWriter) bool {
	return volumerules.Deleted(v) || slices.ContainsFunc(volumerules.Claims(view, v), func(c volumerules.Claim) bool {
		return c.Alloc.Wanted() && !c.Alloc.Terminal() && !view.Node(c.Alloc.GetNodeId()).Silent() && volumerules.Blocks(view, v, w, c)
	})
}

// cutOff fences the writer of a silent node if the volume is needed elsewhere.
func (m *Manager) cutOff(ctx context.Context, view *state.View, v *berthv1.Volume, w *berthv1.VolumeWriter) error {
	a, node := view.Alloc(w.GetAllocId()), view.Node(w.GetNodeId())
	over := a == nil || a.Ended() || node == nil
	if !over && !neededElsewhere(view, v, w) {
		return nil
	}
	if v.GetNodeId() != "" || v.GetSpec().GetShared() || !view.HasFencer(v.GetState().GetPool()) {
		if at, stops := volumerules.StoppedBy(volumerules.GroupOf(view, a), node); !over && !(stops && time.Now().After(at)) {
			return nil
		}
		if err := m.stop(ctx, a, "its node is down, and its agent has stopped it by now (on_disconnect.stop_after)"); err != nil {
			return err
		}
		return m.dropWriter(ctx, v, w)
	}
	if !over && !a.Terminal() && time.Since(node.GetStatusTime().AsTime()) < volumerules.SilenceMargin {
		return nil
	}
	from, err := fencer(view, v, w)
	if err == nil {
		err = m.fence(ctx, view, v, w, from)
	}
	if err != nil && ctx.Err() == nil {
		_ = m.set(ctx, v, func(next *berthv1.Volume) { next.StatusReason = cannotFence + reasonOf(err) })
	}
	return err
}

// fence sends a fence order. If that succeeds, it stops the writer's allocation and records the fence.
func (m *Manager) fence(ctx context.Context, view *state.View, v *berthv1.Volume, w *berthv1.VolumeWriter, from string) error {
	result, err := m.order(ctx, view, v, from, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_fence, Writer: w})
	if err != nil {
		return err
	}
	// Only now is the allocation unable to write. It must not continue if its node returns.
	if err := m.stop(ctx, m.cfg.Store.View().Alloc(w.GetAllocId()), "its node is down, and it was cut off from volume "+volumerules.Name(v)); err != nil {
		return err
	}
	m.renewed.Store(v.GetState().GetId()+w.GetAllocId(), time.Now())
	fenced := proto.CloneOf(w)
	fenced.Clients, fenced.FenceTime = union(w.GetClients(), result.GetClients()), cmp.Or(w.GetFenceTime(), timestamppb.Now())
	return m.set(ctx, v, func(next *berthv1.Volume) {
		switch current := volumerules.WriterOf(next, w.GetAllocId()); {
		case current == nil: // it was closed meanwhile, and the fence expires
		case !slices.Equal(current.GetClients(), w.GetClients()): // the next attempt covers the new clients
			current.Clients = union(current.GetClients(), fenced.GetClients())
		default:
			if current.Clients, current.FenceTime = fenced.GetClients(), fenced.GetFenceTime(); w.GetFenceTime() == nil {
				next.StatusReason = ""
			}
		}
	})
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// confirmedExit reports whether the node of a fenced writer has returned and stopped the allocation. A
// node that has rebooted, or that closed the volume while it had no session, sends no CloseVolume.
func confirmedExit(view *state.View, w *berthv1.VolumeWriter) bool {
	if !exited(view, w) {
		return false
	}
	a, returned := view.Alloc(w.GetAllocId()), view.Node(w.GetNodeId()).GetStatusTime().AsTime()
	// A forced stop ends an allocation only while its node is down, and does not end its tasks.
	reported := a != nil && !a.GetModifyTime().AsTime().Before(returned) &&
		!slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool { return t.GetPhase() != berthv1.TaskState_dead })
	return reported || time.Since(returned) > closeGrace
}

// maintainFence renews a fence until its node has closed the volume, and then lifts it.
func (m *Manager) maintainFence(ctx context.Context, view *state.View, v *berthv1.Volume, w *berthv1.VolumeWriter) error {
	closed := proto.CloneOf(w)
	closed.Closed = w.GetClosed() || confirmedExit(view, w)
	if last, ok := m.renewed.Load(v.GetState().GetId() + w.GetAllocId()); ok && !closed.GetClosed() && time.Since(last.(time.Time)) < fenceRenewal {
		return nil
	}
	from, err := fencer(view, v, closed)
	switch {
	case err != nil:
		return err
	case !closed.GetClosed():
		return m.fence(ctx, view, v, w, from)
	}
	if _, err := m.order(ctx, view, v, from, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_unfence, Writer: closed}); err != nil {
		return err
	}
	return m.dropWriter(ctx, v, w)
}

// stop stops an allocation, which may be nil.
func (m *Manager) stop(ctx context.Context, a *berthv1.Alloc, reason string) error {
	if a == nil || !a.Wanted() || a.Ended() {
		return nil
	}
	change := &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason}
	return controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{change}}}
	})
}

// checkUnused returns an error if a volume is claimed or open. With force, silent nodes do not count.
func checkUnused(view *state.View, v *berthv1.Volume, force bool) error {
	for _, c := range volumerules.Claims(view, v) {
		if !force || c.Alloc.Wanted() && !c.Alloc.Terminal() || !view.Node(c.Alloc.GetNodeId()).Silent() {
			return problem.New(problem.Conflict, "name", "volume %q is in use by %s", v.GetName(), c.Alloc.Name()).
				WithRemedy("stop the jobs that %s lists, and wait for them to exit", inspect.Volume(v.GetName()))
		}
	}
	for _, w := range v.GetState().GetWriters() {
		if w.GetFenceTime() == nil && !exited(view, w) && !(force && view.Node(w.GetNodeId()).Silent()) {
			return problem.New(problem.Conflict, "name", "volume %q is still open on node %s", v.GetName(), cmp.Or(view.Node(w.GetNodeId()).GetName(), w.GetNodeId())).
				WithRemedy("wait until the node has closed it")
		}
	}
	return checkNotCloned(view, v)
}

func checkNotCloned(view *state.View, v *berthv1.Volume) error {
	clone := pendingClone(view, v)
	for other := range view.CreatingVolumes(v.GetNamespace()) {
		if other.GetSpec().GetClone() == "" {
			continue
		}
		if source, _, _ := volumerules.CloneSource(view, v.GetNamespace(), other.GetSpec()); source.GetName() == v.GetName() {
			clone = other.GetName()
		}
	}
	if clone != "" {
		return problem.New(problem.Conflict, "name", "volume %q is being cloned to %s", v.GetName(), clone).WithRemedy("wait until the clone is ready")
	}
	return nil
}
