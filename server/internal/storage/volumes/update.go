package volumes

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Change is a request to change a volume.
type Change struct {
	// Spec replaces the volume's settings. Its size, pool and settings that cannot change may be unset.
	// If Spec is nil, the settings stay.
	Spec *berthv1.VolumeSpec
	// Previous, if not nil, must equal the stored settings.
	Previous *berthv1.VolumeSpec
	// Node, if not nil, is the node that a local volume moves to.
	Node   *berthv1.Node
	DryRun bool
	// Migrate starts the live migration of a VM, which takes its local volumes along.
	Migrate func(ctx context.Context, a *berthv1.Alloc, nodeID string) error
}

// Update changes a volume's settings and moves it. It returns when the change has been applied.
func (m *Manager) Update(ctx context.Context, v *berthv1.Volume, c Change) (_ *berthv1.Volume, err error) {
	if c.Spec != nil {
		if c.Spec, err = canonical(c.Spec); err != nil {
			return nil, err
		}
		m.AwaitPool(ctx, c.Spec.GetPool())
	}
	if c.Node != nil || cmp.Or(c.Spec.GetPool(), v.GetState().GetPool()) != v.GetState().GetPool() {
		m.stat(ctx, v, probeTimeout) // snapshots without a record move too
	}
	var migrating *berthv1.Alloc
	var from, to volumerules.Place
	edit := func(view *state.View, next *berthv1.Volume) (err error) {
		stored := proto.CloneOf(next)
		if err := m.changeSpec(view, next, c); err != nil {
			return err
		}
		from, next.State.Floating = volumerules.PlaceOf(next), next.GetState().GetFloating() && c.Node == nil
		if to, migrating, err = planMove(view, next, c.Node); err != nil {
			return err
		}
		return volumerules.CheckChange(view, stored, next)
	}
	if c.DryRun {
		v = proto.CloneOf(v)
		return v, edit(m.cfg.Store.View(), v)
	}
	for _, s := range []step{stepUpdate, stepMove} {
		_ = m.note(v, s, nil)
	}
	if v, err = m.update(ctx, v, edit); err == nil && migrating != nil {
		err = c.Migrate(ctx, migrating, to.NodeID)
	}
	if err == nil && from != to {
		v, err = m.awaitMove(ctx, v, to)
	}
	if err != nil || v.GetStatus() != berthv1.Volume_ready || v.GetState().GetMove() != nil {
		return v, err
	}
	if v, err = m.await(ctx, v, stepUpdate, func(v *berthv1.Volume) bool { return !v.GetState().GetOutdated() }); err == nil {
		m.enforceSize(ctx, v, 0)
	}
	return v, err
}

func (m *Manager) awaitMove(ctx context.Context, v *berthv1.Volume, to volumerules.Place) (*berthv1.Volume, error) {
	moved, err := m.await(ctx, v, stepMove, func(v *berthv1.Volume) bool {
		return v.GetState().GetMove() == nil && (len(v.GetState().GetLeftovers()) == 0 || m.failure(v, stepLeftovers) != nil)
	})
	if err == nil && volumerules.PlaceOf(moved) != to {
		err = problem.New(problem.Conflict, "name", "volume %s stays where it was: %s", v.GetName(), cmp.Or(moved.GetStatusReason(), "the live migration of its VM failed"))
	}
	return moved, err
}

// changeSpec applies the settings of a change to v.
func (m *Manager) changeSpec(view *state.View, v *berthv1.Volume, c Change) error {
	old := v.GetSpec()
	switch {
	case volumerules.Deleted(v):
		return errNotFound(v.GetNamespace(), volumerules.Name(v))
	case v.GetState().GetStandby():
		return volumerules.Busy(v)
	case c.Previous != nil && !proto.Equal(c.Previous, old):
		return problem.New(problem.Conflict, "previous", "volume %q was changed concurrently", v.GetName()).WithRemedy("try again")
	case c.Spec == nil:
		return nil
	}
	spec := proto.CloneOf(c.Spec)
	spec.Pool, spec.SizeMib = cmp.Or(spec.GetPool(), old.GetPool()), cmp.Or(spec.GetSizeMib(), old.GetSizeMib())
	fields := spec.ProtoReflect().Descriptor().Fields()
	for _, name := range []string{"content", "thick", "encrypted", "clone", "image", "restore", "owner", "mode", "shared"} {
		f := fields.ByTextName(name)
		if spec.ProtoReflect().Has(f) && !spec.ProtoReflect().Get(f).Equal(old.ProtoReflect().Get(f)) {
			return problem.New(problem.Invalid, name, "the setting %s of volume %s cannot be changed", name, v.GetName()).WithRemedy("create a new volume from a backup, or as a clone")
		}
		spec.ProtoReflect().Set(f, old.ProtoReflect().Get(f))
	}
	least := v.GetState().GetSizeMib()
	if v.GetState().GetOperation() != nil {
		least = footprint.Size(v) // a node may be growing it
	}
	if spec.GetSizeMib() < least {
		return problem.New(problem.Invalid, "size", "volume %s has %d MiB and cannot shrink to %d MiB", v.GetName(), least, spec.GetSizeMib()).
			WithRemedy("create a smaller volume, and copy the data")
	}
	volumerules.SetSpec(v, spec)
	if proto.Equal(spec.GetBackup(), old.GetBackup()) {
		return nil
	}
	if v.State.BackupError = ""; targetOf(view, v.GetNamespace(), spec) != targetOf(view, v.GetNamespace(), old) {
		v.State.LastBackup = nil
	}
	return m.checkTarget(view, v.GetNamespace(), spec)
}

// planMove records the move that takes v to the pool of its spec and to a node, which may be nil. It
// returns the destination, and the VM that must be migrated if that is how the volume gets there.
func planMove(view *state.View, v *berthv1.Volume, node *berthv1.Node) (to volumerules.Place, _ *berthv1.Alloc, err error) {
	from, move, pool := volumerules.PlaceOf(v), v.GetState().GetMove(), volumerules.PoolNamed(view, v.GetSpec().GetPool())
	switch to = (volumerules.Place{Pool: pool.Name, NodeID: node.GetId()}); {
	case move != nil && to.Pool == move.GetPool() && (node == nil || to.NodeID == move.GetNodeId()):
		return from, nil, nil
	case to.Pool != from.Pool || node != nil && to.NodeID != from.NodeID:
	case move != nil && move.GetMethod() != berthv1.VolumeCopy_migration:
		cancelMove(v, "")
		fallthrough
	default:
		return from, nil, nil
	}
	vm, err := runningVM(view, v)
	if err != nil {
		return to, nil, err
	}
	if err := volumerules.Immovable(view, v); err != nil {
		return to, nil, err
	}
	if node == nil && pool.Local() {
		node = cmp.Or(view.Node(vm.GetNodeId()), view.Node(from.NodeID))
	}
	if node, err = chooseNode(view, v.GetNamespace(), pool.Name, footprint.Charge(v), node); err != nil {
		return to, nil, err
	}
	move = &berthv1.VolumeCopy{Pool: pool.Name, NodeId: node.GetId()}
	switch to = volumerules.PlaceOfCopy(move); {
	case volumerules.HasLeftover(v, to):
		return to, nil, problem.New(problem.Conflict, "name", "an old copy of volume %s is still being destroyed there", v.GetName()).WithRemedy("try again later")
	case vm == nil:
	case to.Pool == from.Pool:
		return to, vm, nil
	case node != nil && to.NodeID != vm.GetNodeId():
		return to, nil, problem.New(problem.Invalid, "node", "the disk of a running VM cannot change its pool and its node at once").WithRemedy("move it to the pool first, and then to the node")
	default:
		move.Method, move.AllocId = berthv1.VolumeCopy_mirror, vm.GetId()
	}
	v.State.Move, v.StatusReason = move, ""
	return to, nil, nil
}

// runningVM returns the VM that is a volume's only user, or nil if the volume is not in use.
func runningVM(view *state.View, v *berthv1.Volume) (*berthv1.Alloc, error) {
	claims := volumerules.Claims(view, v)
	if len(claims) == 1 && v.GetSpec().GetContent() == volumerules.Disk {
		if a := claims[0].Alloc; a.GetStatus() == berthv1.Alloc_running && a.Wanted() && volumerules.WriterOf(v, a.GetId()) != nil {
			return a, checkNotCloned(view, v)
		}
	}
	return nil, checkUnused(view, v, false)
}
