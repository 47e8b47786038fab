package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/csidir"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// openWait is how long OpenVolume waits for a volume before the agent has to repeat the call.
	openWait = 3 * time.Second
	// These bound what an agent can add to a record.
	maxClients, maxClientBytes = 64, 128
)

// OpenPool returns a pool's settings and credentials to a node that its constraints allow.
func (m *Manager) OpenPool(q *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	view := m.cfg.Store.View()
	node, pool := view.Node(q.GetNodeId()), volumerules.PoolNamed(view, q.GetName())
	if node == nil || pool.Spec == nil {
		return nil, problem.New(problem.Unavailable, "name", "this server does not know the node or storage pool %.80q", q.GetName())
	}
	if failed, err := scheduler.FailedConstraint(node, pool.Spec.GetConstraints()); failed != "" || err != nil {
		return nil, problem.New(problem.Denied, "name", "the node does not meet the pool's constraint %s", failed)
	}
	access, err := m.poolAccess(view, q.GetName())
	if err != nil {
		return nil, err
	}
	if pool.Spec.GetLvm() != nil {
		access.HostId = hostIDs(view, q.GetName())[q.GetNodeId()]
	}
	return access, nil
}

// OpenVolume records an allocation as a writer, and returns access to the volume. An error of the
// kind Unavailable explains what the allocation waits for. It runs on the leader.
func (m *Manager) OpenVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	if len(q.GetClients()) > maxClients || slices.ContainsFunc(q.GetClients(), func(c string) bool { return len(c) > maxClientBytes }) {
		return nil, problem.New(problem.Invalid, "clients", "the limit is %d clients of %d bytes", maxClients, maxClientBytes)
	}
	key := state.JobKey(m.cfg.Store.View().Alloc(q.GetAllocId()).GetNamespace(), q.GetName())
	return retryOnChange(ctx, m.cfg.Store, state.Topic{Table: state.TableVolumes, Key: key}, func() (*berthv1.VolumeAccess, error) { return m.tryOpen(ctx, q) })
}

// retryOnChange repeats try after each change of a topic while it fails with Unavailable, for at most openWait.
func retryOnChange[T any](ctx context.Context, store *state.Store, topic state.Topic, try func() (T, error)) (T, error) {
	timeout := time.After(openWait)
	for {
		watch := store.Watch(topic)
		result, err := try()
		again := problem.Is(err, problem.Unavailable)
		if again {
			select {
			case <-watch.C:
			case <-timeout:
				again = false
			case <-ctx.Done():
				again = false
			}
		}
		if watch.Close(); !again {
			return result, err
		}
	}
}

func (m *Manager) tryOpen(ctx context.Context, q *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	view := m.cfg.Store.View()
	a := view.Alloc(q.GetAllocId())
	v := volumerules.Find(view, a.GetNamespace(), q.GetName())
	grant := a.GetAssignment().Volume(a.GetNamespace(), q.GetName())
	switch holds := volumerules.ClaimsInPool(grant, v) || volumerules.WriterOf(v, q.GetAllocId()) != nil; {
	case a == nil || a.GetNodeId() != q.GetNodeId() || a.Ended() || !holds:
		return nil, problem.New(problem.Denied, "name", "no allocation %.40s on this node has a claim on volume %.80q", q.GetAllocId(), q.GetName())
	case v == nil:
		return nil, errNotFound(a.GetNamespace(), q.GetName())
	}
	v, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		return addWriter(view, next, volumerules.Claim{Alloc: a, Access: grant.GetAccess()}, q)
	})
	if err != nil {
		return nil, err
	}
	if move := v.GetState().GetMove(); move.GetMethod() == berthv1.VolumeCopy_migration && move.GetAllocId() == a.GetId() {
		v = copyOf(v, nil)
		v.NodeId, v.NodeName = a.GetNodeId(), a.GetNodeName()
	}
	access, err := m.access(m.cfg.Store.View(), v)
	if err != nil { // the allocation waits until an operator has restored the credentials
		return nil, problem.New(problem.Unavailable, "name", "%s", reasonOf(err))
	}
	return access, nil
}

// addWriter records a claim as a writer, or returns why it cannot open the volume.
func addWriter(view *state.View, v *berthv1.Volume, c volumerules.Claim, q *berthv1.OpenVolumeRequest) error {
	volumerules.LiftRestriction(view, v)
	x, w := v.GetState(), volumerules.WriterOf(v, q.GetAllocId())
	switch {
	case w.GetFenceTime() != nil:
		return problem.New(problem.Conflict, "name", "the allocation was cut off from volume %s while its node was unreachable", v.GetName())
	case w == nil:
		x.Writers = slices.DeleteFunc(x.Writers, func(w *berthv1.VolumeWriter) bool { return w.GetFenceTime() == nil && exited(view, w) })
		if reason := obstacle(view, v, c); reason != "" {
			field := ""
			if v.GetStatusReason() != "" {
				reason += ": " + v.GetStatusReason()
			} else if volumerules.Busy(v) != nil || x.GetRestore().Incomplete() || storagekind.Oversize(v) {
				field = "busy" // the agent reports a wait instead of a failure
			}
			return problem.New(problem.Unavailable, field, "volume %s %s", volumerules.Name(v), reason)
		}
		w = &berthv1.VolumeWriter{NodeId: q.GetNodeId(), AllocId: q.GetAllocId(), ReadOnly: c.Access == berthv1.AccessReadOnly}
		x.Writers, x.Floating = append(x.Writers, w), false
	case x.GetMove().GetMethod() == berthv1.VolumeCopy_mirror:
		v.ModifyRevision++ // forces a write, which keeps an interrupted mirror from being committed
	}
	// Clients that the agent no longer lists have exited, and make room if necessary.
	if w.Clients = union(w.GetClients(), q.GetClients()); len(w.GetClients()) > maxClients {
		w.Clients = union(q.GetClients(), nil)
	}
	// The writer's entry is gone by the time that another node must detach the volume from its node.
	if len(q.GetClients()) == 1 && x.GetMove() == nil && len(x.GetHandle()) > 0 && volumerules.PoolNamed(view, x.GetPool()).Spec.GetCsi() != nil {
		x.Handle[csidir.NodeKey] = q.GetClients()[0]
	}
	x.Blank = x.GetBlank() && (q.GetFill() || w.GetReadOnly())
	x.BlankInDoubt = x.GetBlankInDoubt() && x.GetBlank()
	w.Fault = fmt.Sprintf("%.300s", q.GetFault())
	return nil
}

// obstacle returns why a claim cannot open a volume now, as the predicate of a sentence, or "".
func obstacle(view *state.View, v *berthv1.Volume, c volumerules.Claim) string {
	x, a := v.GetState(), c.Alloc
	incoming := x.GetMove().GetMethod() == berthv1.VolumeCopy_migration && x.GetMove().GetAllocId() == a.GetId()
	switch op := x.GetOperation(); {
	case !a.Wanted() || a.Terminal() || volumerules.Deleted(v):
		return "is not opened for an allocation that has been stopped"
	case op.GetVm().GetRestore() != nil, v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetRestore() != "":
		return "is being restored from a backup"
	case x.GetRestore().Incomplete():
		return "is incomplete until a backup is restored over it"
	case v.GetStatus() != berthv1.Volume_ready:
		return "is being created"
	case x.GetStandby():
		return "is a standby copy until a switchover or a failover"
	case storagekind.Oversize(v) && c.Access != berthv1.AccessReadOnly:
		return storagekind.OversizeReason(v)
	case x.GetMove() != nil && !incoming:
		return "is being moved"
	case len(volumerules.Uncopied(v)) > 0:
		return "is copying its snapshots to this node"
	case v.GetNodeId() != "" && v.GetNodeId() != a.GetNodeId() && !incoming:
		return "is on node " + v.GetNodeName()
	case op != nil && (!v.GetSpec().GetShared() || op.GetAction() == berthv1.VolumeOperation_revert):
		return "is busy with the operation " + op.GetAction().String()
	}
	w := volumerules.Blocker(view, v, c)
	node := view.Node(w.GetNodeId())
	name := cmp.Or(node.GetName(), w.GetNodeId())
	switch {
	case w == nil:
		return ""
	case w.GetFenceTime() != nil:
		return "is fenced on this node until an earlier allocation has closed it"
	case !node.Silent():
		return "is still open on node " + name
	case node == nil || !v.GetSpec().GetShared() && volumerules.NodePool(node, x.GetPool()).GetFences():
		return "is waiting for its writer on node " + name + " to be fenced"
	}
	return "may still be written by node " + name + ", which is " + node.GetStatus().String() + ", and " + volumerules.NoFence(v)
}

// CloseVolume removes an allocation from a volume's writers, or lets its fence be lifted. It runs on
// the leader.
func (m *Manager) CloseVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) error {
	view := m.cfg.Store.View()
	candidates := view.Volumes("") // the allocation may have been garbage-collected
	if a := view.Alloc(q.GetAllocId()); a != nil {
		candidates = view.VolumesWithPrefix(a.GetNamespace(), q.GetName()) // the volume may have been deleted
	}
	for v := range candidates {
		if w := volumerules.WriterOf(v, q.GetAllocId()); w == nil || w.GetNodeId() != q.GetNodeId() || volumerules.Name(v) != q.GetName() {
			continue
		}
		return m.set(ctx, v, func(next *berthv1.Volume) {
			if w := volumerules.WriterOf(next, q.GetAllocId()); w.GetFenceTime() != nil {
				w.Closed = true
			} else {
				removeWriter(next, q.GetAllocId())
			}
		})
	}
	return nil
}
