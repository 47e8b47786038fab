package volumes

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A move fills a second copy, and one log entry then makes that copy the volume. Whichever copy loses
// becomes a leftover, and is destroyed only after that entry is committed.
// Each snapshot is transferred in full, before the content, and counts against the destination.

// copyOf returns a clone of v. If c is not nil, the clone describes that copy of the data.
func copyOf(v *berthv1.Volume, c *berthv1.VolumeCopy) *berthv1.Volume {
	v = proto.CloneOf(v)
	if c != nil {
		v.NodeId, v.NodeName, v.Spec.Pool, v.State.Pool, v.State.Handle = c.GetNodeId(), "", c.GetPool(), c.GetPool(), c.GetHandle()
		v.Spec.Image, v.Spec.Clone, v.Spec.Restore, v.Spec.SizeMib = "", "", "", v.GetState().GetSizeMib()
		v.State.Writers, v.State.Snapshots, v.State.Move, v.State.Leftovers = nil, proto.CloneOf(c).GetSnapshots(), nil, nil
	}
	return v
}

// commitMove makes the copy of a move the volume.
func commitMove(view *state.View, v *berthv1.Volume, handle map[string]string) {
	x := v.GetState()
	move := x.GetMove()
	x.Leftovers = append(x.Leftovers, &berthv1.VolumeCopy{
		Method: move.GetMethod(), Pool: x.GetPool(), NodeId: v.GetNodeId(), Handle: x.GetHandle(), AllocId: move.GetAllocId(), Snapshots: switchSnapshots(x),
	})
	v.NodeId, v.NodeName, v.StatusReason = move.GetNodeId(), view.Node(move.GetNodeId()).GetName(), ""
	x.Pool, x.Move = move.GetPool(), nil
	volumerules.SetHandle(x, handle)
}

// cancelMove abandons the copy of a move.
func cancelMove(v *berthv1.Volume, reason string) {
	x := v.GetState()
	x.Leftovers, x.Move = append(x.Leftovers, x.GetMove()), nil
	v.Spec.Pool, v.StatusReason = x.GetPool(), reason
}

// endMove applies end to the record if it still has the move that v has.
func (m *Manager) endMove(ctx context.Context, v *berthv1.Volume, end func(*state.View, *berthv1.Volume)) error {
	_, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		if proto.Equal(next.GetState().GetMove(), v.GetState().GetMove()) && len(next.GetState().GetLeftovers()) == len(v.GetState().GetLeftovers()) {
			end(view, next)
		}
		return nil
	})
	return err
}

// move advances a move. It cancels the move if a node refuses it or goes silent, so that the volume can
// be used where it is.
func (m *Manager) move(ctx context.Context, view *state.View, v *berthv1.Volume) (err error) {
	move := v.GetState().GetMove()
	incoming := view.Alloc(move.GetAllocId())
	switch uncopied, migrates := volumerules.Uncopied(v), move.GetMethod() == berthv1.VolumeCopy_migration; {
	case len(uncopied) > 0 && (!migrates || incoming != nil && incoming.Wanted() && !incoming.Terminal()):
		err = m.copySnapshot(ctx, view, v, uncopied[0])
	case move.GetMethod() == berthv1.VolumeCopy_offline:
		err = m.copyOffline(ctx, view, v)
	case migrates:
		err = m.awaitMigration(ctx, view, v)
	case move.GetMethod() == berthv1.VolumeCopy_mirror:
		err = m.mirror(ctx, view, v)
	}
	restarting := func(id string) bool {
		return view.Node(id) != nil && view.Node(id).GetStatus() == berthv1.Node_initializing
	}
	if !hadNoEffect(err) || restarting(v.GetNodeId()) || restarting(move.GetNodeId()) {
		return err
	}
	if problem.From(err).Field == "size" && v.GetSpec().GetSizeMib() > v.GetState().GetSizeMib() {
		return m.growSource(ctx, view, v)
	}
	// A drain would only try again, so its instance keeps waiting, and shows the reason.
	if a := view.Alloc(move.GetAllocId()); move.GetMethod() == berthv1.VolumeCopy_offline && a != nil && a.Wanted() && !a.Terminal() &&
		!view.Node(move.GetNodeId()).Silent() {
		return err
	}
	return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) { cancelMove(next, "the move was cancelled: "+reasonOf(err)) })
}

// growSource applies a pending growth during a move. A node refuses to send a volume that is larger than its
// record, so the growth that corrects the record cannot wait until the move has ended.
func (m *Manager) growSource(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	if _, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_update}); err != nil {
		return err
	}
	return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) { next.State.SizeMib = v.GetSpec().GetSizeMib() })
}

// copyOffline relays a closed volume from one agent to another.
func (m *Manager) copyOffline(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	if slices.ContainsFunc(v.GetState().GetWriters(), func(w *berthv1.VolumeWriter) bool { return w.GetFenceTime() == nil }) {
		return nil // an exited allocation has yet to be removed from the writers
	}
	action := berthv1.VolumeOrder_receive
	if v.GetState().GetMove().GetVacant() { // the snapshots have created the copy
		action = berthv1.VolumeOrder_overwrite
	}
	result, err := m.relay(ctx, view, v, copyOf(v, v.GetState().GetMove()), action, "")
	if err != nil {
		return err
	}
	return m.endMove(ctx, v, func(view *state.View, next *berthv1.Volume) { commitMove(view, next, result.GetHandle()) })
}

// relay sends a snapshot of v, or its content if the name is empty, to the order that fills a copy.
func (m *Manager) relay(ctx context.Context, view *state.View, v, target *berthv1.Volume, action berthv1.VolumeOrder_Action, snapshot string) (*berthv1.VolumeResult, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	to, err := m.openFor(ctx, view, target, action, snapshot)
	if err != nil {
		return nil, err
	}
	send := berthv1.VolumeOrder_send
	if action == berthv1.VolumeOrder_receive_memory {
		send = berthv1.VolumeOrder_send_memory
	}
	from, err := m.openFor(ctx, view, v, send, snapshot)
	if err != nil {
		return nil, err
	}
	var sendErr error // set if the receiver has stopped reading, in which case its answer has the cause
	_, err = receive(ctx, from, func(frame *berthv1.StreamFrame) error { sendErr = to.Send(frame); return sendErr })
	if err != nil && sendErr == nil {
		return nil, err
	}
	if sendErr == nil {
		_ = to.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Done{Done: true}}) // the receiver may have finished at the last chunk
	}
	return receive(ctx, to, func(*berthv1.StreamFrame) error { return nil })
}

func (m *Manager) openFor(ctx context.Context, view *state.View, v *berthv1.Volume, action berthv1.VolumeOrder_Action, name string) (Stream, error) {
	node, err := nodeFor(view, v)
	if err != nil {
		return nil, err
	}
	access, err := m.access(view, v)
	if err != nil {
		return nil, refused(err)
	}
	return m.open(ctx, node, &berthv1.VolumeOrder{Action: action, Access: access, Name: name})
}

// awaitMigration ends a move once it is certain which side of a live migration has the VM.
func (m *Manager) awaitMigration(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	incoming := view.Alloc(v.GetState().GetMove().GetAllocId())
	source := view.Alloc(incoming.GetPreviousAlloc())
	switch {
	case incoming.Ran() || incoming != nil && source.MovedTo() == incoming.GetId():
		return m.endMove(ctx, v, func(view *state.View, next *berthv1.Volume) { commitMove(view, next, next.GetState().GetHandle()) })
	case incoming == nil || incoming.Ended() || incoming.Terminal() && !view.Node(v.GetNodeId()).Silent():
		return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) { cancelMove(next, "") })
	}
	return nil
}

// mirror has a running VM copy its disk to another pool.
func (m *Manager) mirror(ctx context.Context, view *state.View, v *berthv1.Volume) (err error) {
	move := v.GetState().GetMove()
	w := volumerules.WriterOf(v, move.GetAllocId())
	if w == nil || view.Node(w.GetNodeId()).Silent() {
		return refused(problem.New(problem.Conflict, "name", "the VM stopped, or its node did").WithRemedy("move the volume again"))
	}
	created, err := m.order(ctx, view, copyOf(v, move), w.GetNodeId(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create})
	if err != nil {
		return err
	}
	if handle := created.GetHandle(); len(handle) > 0 && len(move.GetHandle()) == 0 {
		return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) { next.State.Move.Handle = handle })
	}
	order := &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_mirror}
	if order.Source, err = m.access(view, v); err != nil {
		return refused(err)
	}
	if _, err := m.order(ctx, view, copyOf(v, move), w.GetNodeId(), order); err != nil {
		return err
	}
	return m.endMove(ctx, v, func(view *state.View, next *berthv1.Volume) {
		if next.GetModifyRevision() == v.GetModifyRevision() { // otherwise the VM may have reopened the volume
			commitMove(view, next, move.GetHandle())
		}
	})
}

// missing reports whether a volume's data is not where its record says, as after the restore of a cluster
// snapshot that predates a move. A leftover may then be the only copy. It is spared, and is reported as
// unknown data.
func (m *Manager) missing(ctx context.Context, view *state.View, v *berthv1.Volume) (bool, error) {
	if v.GetStatus() == berthv1.Volume_deleting {
		return false, nil
	}
	_, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_stat})
	if hadNoEffect(err) && problem.Is(err, problem.NotFound) {
		return true, nil
	}
	return false, err
}

// destroyLeftovers destroys the copies that moves have left behind, as far as their nodes are ready.
func (m *Manager) destroyLeftovers(ctx context.Context, view *state.View, v *berthv1.Volume) (failure error) {
	for _, c := range v.GetState().GetLeftovers() {
		var err error
		w := volumerules.WriterOf(v, c.GetAllocId())
		if c.GetMethod() == berthv1.VolumeCopy_mirror && w != nil && w.GetFenceTime() == nil {
			_, err = m.order(ctx, view, v, w.GetNodeId(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_pivot})
		}
		if slices.ContainsFunc(v.GetState().GetWriters(), func(w *berthv1.VolumeWriter) bool {
			return c.GetMethod() == berthv1.VolumeCopy_migration && w.GetNodeId() == c.GetNodeId()
		}) {
			continue // closing the copy changes the record, which repeats this step
		}
		spare := false
		if err == nil && c.GetMethod() == berthv1.VolumeCopy_offline {
			spare, err = m.missing(ctx, view, v)
		}
		if err == nil && !spare && !c.GetVacant() { // otherwise a cancelled move has created all of the copy
			spare, err = m.holdsSnapshots(ctx, view, v, c)
		}
		if err == nil && !spare {
			err = m.destroyAt(ctx, view, copyOf(v, c))
		}
		if err == nil {
			err = m.set(ctx, v, func(next *berthv1.Volume) {
				next.State.Leftovers = slices.DeleteFunc(next.State.Leftovers, func(other *berthv1.VolumeCopy) bool { return proto.Equal(other, c) })
				if m.failure(v, stepLeftovers) != nil {
					next.StatusReason = ""
				}
			})
		}
		if err != nil {
			failure = problem.New(problem.KindOf(err), "", "cannot destroy an old copy in pool %s: %s", c.GetPool(), reasonOf(err))
		}
	}
	return failure
}
