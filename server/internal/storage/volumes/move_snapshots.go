package volumes

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A move first replays a volume's snapshots on the destination, oldest first. The destination writes only
// the blocks that differ. The current content follows by the move's own method.

// copySnapshot performs the next step of copying a volume's snapshots, of which next is the oldest that the
// destination lacks.
func (m *Manager) copySnapshot(ctx context.Context, view *state.View, v *berthv1.Volume, next *berthv1.VolumeSnapshot) error {
	move := v.GetState().GetMove()
	to := copyOf(v, move)
	if !move.GetVacant() { // the steps overwrite, so they must not find data that is not this move's
		_, err := m.order(ctx, view, to, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_stat})
		if err == nil {
			return refused(problem.New(problem.Conflict, "pool", "pool %q already holds a different copy of volume %s", move.GetPool(), v.GetName()))
		} else if !hadNoEffect(err) || !problem.Is(err, problem.NotFound) {
			return err
		}
		return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) { next.State.Move.Vacant = true })
	}
	name := volumerules.StoredName(next)
	size := cmp.Or(next.GetSizeMib(), to.GetState().GetSizeMib())
	to.State.Snapshots = append(to.State.Snapshots, &berthv1.VolumeSnapshot{Name: name, SizeMib: size})
	if len(volumerules.Uncopied(v)) > 1 {
		to.Spec.SizeMib = size
	}
	result, err := m.relay(ctx, view, v, to, berthv1.VolumeOrder_overwrite, name)
	if err == nil && next.GetVm().GetMemory() && volumerules.IsFirstPart(v, next) {
		_, err = m.relay(ctx, view, v, to, berthv1.VolumeOrder_receive_memory, name)
	}
	if err != nil {
		return err
	}
	return m.endMove(ctx, v, func(_ *state.View, next *berthv1.Volume) {
		move := next.GetState().GetMove()
		move.Handle, move.Snapshots = result.GetHandle(), append(move.Snapshots, &berthv1.VolumeSnapshot{Name: name, Handle: result.GetSnapshot().GetHandle()})
	})
}

// switchSnapshots makes a volume's snapshots refer to the copy of its move, and returns the old references.
func switchSnapshots(x *berthv1.VolumeState) (old []*berthv1.VolumeSnapshot) {
	copied := x.GetMove().GetSnapshots()
	for _, s := range x.GetSnapshots() {
		name := volumerules.StoredName(s)
		if i := slices.IndexFunc(copied, func(c *berthv1.VolumeSnapshot) bool { return c.GetName() == name }); i >= 0 {
			old, s.Handle = append(old, &berthv1.VolumeSnapshot{Name: name, Handle: s.GetHandle()}), copied[i].GetHandle()
		}
	}
	return old
}
