package volumes

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// probeWait is how long a creation waits for the first reports on a new pool.
	probeWait = 15 * time.Second
	// nodeSample is the number of nodes whose free space is compared for a local volume.
	nodeSample = 64
)

// canonical validates a spec, and returns a copy with defaults applied.
func canonical(spec *berthv1.VolumeSpec) (*berthv1.VolumeSpec, error) {
	if err := problem.Join(problem.Invalid, "the volume's settings have several problems", jobspec.ValidateMessage(spec, "volume")); err != nil {
		return nil, err
	}
	if err := storagekind.CheckVolumeSpec(spec); err != nil {
		return nil, err
	}
	for _, s := range [][2]string{{"snapshot", spec.GetSnapshot().GetSchedule()}, {"backup", spec.GetBackup().GetSchedule()}} {
		if err := cron.Check(s[1]); s[1] != "" && err != nil {
			return nil, problem.New(problem.Invalid, s[0]+".schedule", "invalid schedule %.80q: %w", s[1], err).
				WithRemedy(`use a cron expression such as "0 2 * * *", or "@every 15m"`)
		}
	}
	spec = proto.CloneOf(spec)
	jobspec.ApplyDefaults(spec)
	return spec, nil
}

// Create creates a volume. node is the node for a local pool, or nil for the one with the most space.
// A spec that restores a backup must come from RestoreSpec. If the creation fails, nothing remains of
// the volume.
func (m *Manager) Create(ctx context.Context, namespace, name string, spec *berthv1.VolumeSpec, node *berthv1.Node, dryRun bool) (*berthv1.Volume, error) {
	spec, err := canonical(spec)
	if err != nil {
		return nil, err
	}
	pinned := node != nil
	if node, err = m.complete(namespace, spec, node); err != nil {
		return nil, err
	}
	if !dryRun {
		m.AwaitPool(ctx, spec.GetPool())
	}
	view := m.cfg.Store.View()
	if node, err = chooseNode(view, namespace, spec.GetPool(), spec.GetSizeMib(), node); err != nil {
		return nil, err
	}
	v := volumerules.New(namespace, name, uuid.NewString(), spec, node)
	v.State.Floating, v.State.Directory = !pinned && node != nil, WantsDirectory(spec)
	return m.createRecord(ctx, view, v, dryRun)
}

// createRecord stores the record of a new volume, and waits for its data.
func (m *Manager) createRecord(ctx context.Context, view *state.View, v *berthv1.Volume, dryRun bool) (*berthv1.Volume, error) {
	if err := volumerules.CheckChange(view, nil, v); err != nil || dryRun {
		return v, err
	}
	if _, err := nodeFor(view, v); err != nil {
		return nil, err
	}
	if err := m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: v}); err != nil {
		return nil, err
	}
	created, err := m.await(ctx, v, stepCreate, func(v *berthv1.Volume) bool { return v.GetStatus() != berthv1.Volume_creating })
	switch {
	case err == nil && (created == nil || volumerules.Doomed(created) || volumerules.Deleted(created) && volumerules.InstanceOf(v) == nil):
		return nil, problem.New(problem.Conflict, "name", "volume %q was deleted during its creation", v.GetName())
	case err != nil && !errors.As(err, &errUnfinished{}):
		// If this fails, or a job has claimed the volume, it stays and shows the reason.
		_, _ = m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
			if next.GetStatus() == berthv1.Volume_creating && checkUnused(view, next, false) == nil {
				moveToBin(next, true)
			}
			return nil
		})
	}
	return created, err
}

// CreationError returns why the last attempt to create a volume was refused. It returns nil after an attempt
// that was only interrupted.
func (m *Manager) CreationError(v *berthv1.Volume) error {
	if f := m.failure(v, stepCreate); f != nil && hadNoEffect(f.err) {
		return problem.From(f.err)
	}
	return nil
}

// complete fills in the settings that follow from the initial content. It returns the volume's node.
func (m *Manager) complete(namespace string, spec *berthv1.VolumeSpec, node *berthv1.Node) (*berthv1.Node, error) {
	view, least := m.cfg.Store.View(), uint64(0)
	switch {
	case WantsDirectory(spec):
		if err := volumerules.CheckDirectorySpec(spec); err != nil {
			return nil, err
		}
		spec.Pool = volumerules.LocalPool
		return node, m.checkTarget(view, namespace, spec)
	case spec.GetClone() != "":
		sized := spec.GetSizeMib() > 0
		source, err := volumerules.InheritFromClone(view, namespace, spec)
		if err != nil {
			return nil, err
		}
		_, snapshot, _ := strings.Cut(spec.GetClone(), "@")
		if least = contentMiB(source, snapshot); !sized {
			spec.SizeMib = max(spec.GetSizeMib(), least)
		}
		if node != nil && source.GetNodeId() != "" && node.GetId() != source.GetNodeId() {
			return nil, problem.New(problem.Invalid, "node", "a clone is created on the node of its source, %s", source.GetNodeName()).WithRemedy("omit the node, and move the clone afterwards")
		}
		node = cmp.Or(node, view.Node(source.GetNodeId()))
	case spec.GetImage() != "":
		image, err := findImage(view, namespace, spec.GetImage())
		if err != nil {
			return nil, err
		}
		least = bytesize.CeilMiB(cmp.Or(image.GetVirtualSize(), image.GetSize()))
	}
	pool := volumerules.DefaultPool(view, namespace)
	if node != nil && !volumerules.PoolNamed(view, pool).Local() {
		pool = volumerules.LocalPool // the caller has asked for a node's own disk
	}
	switch spec.Pool, spec.SizeMib = cmp.Or(spec.GetPool(), pool), cmp.Or(spec.GetSizeMib(), least); {
	case spec.GetSizeMib() == 0:
		return nil, problem.New(problem.Invalid, "size", "a volume in a pool needs a size").WithRemedy("give a size, such as 10GiB")
	case spec.GetSizeMib() < least:
		return nil, problem.New(problem.Invalid, "size", "the initial content needs %d MiB", least).WithRemedy("omit the size, or raise it")
	}
	return node, m.checkTarget(view, namespace, spec)
}

func (m *Manager) checkTarget(view *state.View, namespace string, spec *berthv1.VolumeSpec) (err error) {
	if block := spec.GetBackup(); storagekind.TargetRefs(block) != nil && block.GetTarget() != storagekind.ProjectTarget {
		_, _, err = m.Target(view, namespace, targetOf(view, namespace, spec))
	}
	return err
}

// AwaitPool waits until a node can use a pool that has just been declared.
func (m *Manager) AwaitPool(ctx context.Context, name string) {
	for ctx.Err() == nil {
		view := m.cfg.Store.View()
		r := view.Resource(storagekind.StoragePool.Ref("", name))
		if r == nil || time.Since(r.GetCreateTime().AsTime()) > probeWait {
			return
		}
		for n := range volumerules.NodesAround(view, name, "") {
			if (volumerules.Pool{Name: name}).Serves(n) {
				return
			}
		}
		delay.Sleep(ctx, poll)
	}
}

// chooseNode returns the node of a volume in a pool, which is nil if the pool is shared. Without a
// wanted node, it is the eligible node with the most space among a random nodeSample. The sample grows until a node
// has mib free.
func chooseNode(view *state.View, namespace, name string, mib uint64, wanted *berthv1.Node) (best *berthv1.Node, err error) {
	pool, err := volumerules.UsablePool(view, namespace, name)
	switch {
	case err != nil:
		return nil, err
	case !pool.Local() && wanted != nil:
		return nil, problem.New(problem.Invalid, "node", "storage pool %s is shared, so its volumes have no node", name).WithRemedy("omit the node")
	case !pool.Local():
		return nil, nil
	case wanted != nil:
		_, err = nodeIn(view, volumerules.Place{Pool: name, NodeID: wanted.GetId()}, "", nil)
		return wanted, err
	}
	space, most, compared := volumerules.SpaceOf(view, pool), uint64(0), 0
	for n := range volumerules.NodesAround(view, name, uuid.NewString()) {
		if !pool.Serves(n) || n.GetEligibility() != berthv1.Node_eligible {
			continue
		}
		if mib == 0 && !volumerules.HasDirectories(n) { // only a directory has no size
			best = cmp.Or(best, n) // for want of another, so that the error names it
			continue
		}
		if free := space.Free(n.GetId()); best == nil || free > most || free == most && n.GetId() < best.GetId() {
			best, most = n, free
		}
		if compared++; compared >= nodeSample && most >= mib {
			break
		}
	}
	if best == nil {
		return nil, problem.New(problem.Conflict, "node", "no ready, eligible node can use storage pool %s", name).WithRemedy("see berth volume pools")
	}
	return best, nil
}

// Delete moves a volume to the recycle bin. With purge, it destroys the volume, which may be in the bin.
// With force, it ignores allocations on silent nodes, and removes only the record of a volume that no
// node can reach, in which case it returns true.
func (m *Manager) Delete(ctx context.Context, v *berthv1.Volume, purge, force bool) (dataKept bool, err error) {
	if vm := volumerules.DeletedVMOf(m.cfg.Store.View(), v); vm != nil {
		return false, vm.Refusal(v)
	}
	_ = m.note(v, stepDestroy, nil)
	inBin, restoring := volumerules.Deleted(v), v.GetStatus() == berthv1.Volume_creating && v.GetSpec().GetRestore() != ""
	idle := proto.CloneOf(v)
	idle.State.Operation = nil
	if checkDeletable(m.cfg.Store.View(), idle, purge, force) == nil { // a refused deletion must not end a restore
		if err := m.abandonForDeletion(ctx, v, "volume "+v.GetName()+" was deleted"); err != nil {
			return false, err
		}
	}
	// After an interrupted Restore, or one by an earlier release, a deleted VM still lists the volume.
	if !inBin && v.GetState().GetVmId() == "" {
		if err := m.disown(ctx, v); err != nil {
			return false, err
		}
	}
	v, err = m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		if !volumerules.Deleted(next) {
			if inBin {
				return problem.New(problem.Conflict, "name", "volume %q has just been restored", next.GetName())
			}
			if err := checkDeletable(view, next, purge, force); err != nil {
				return err
			}
		}
		moveToBin(next, purge)
		next.StatusReason = ""
		return nil
	})
	if err == nil && restoring {
		m.interrupt(v)
	}
	if err == nil && !purge && volumerules.IsDirectory(v) {
		m.relabel(ctx, v) // frees the name on its node
	}
	if err != nil || !purge {
		return false, err
	}
	if _, err := nodeFor(m.cfg.Store.View(), v); err != nil && force {
		return true, m.forget(ctx, v)
	}
	return false, m.awaitDestruction(ctx, v)
}

func (m *Manager) awaitDestruction(ctx context.Context, v *berthv1.Volume) (err error) {
	if _, err = m.await(ctx, v, stepDestroy, func(v *berthv1.Volume) bool { return v == nil }); err != nil && !errors.As(err, &errUnfinished{}) {
		err = problem.New(problem.KindOf(err), "name", "volume %q is deleted, but its data is not destroyed yet: %s", volumerules.Name(v), problem.From(err).Reason).
			WithRemedy("Berth keeps trying; see %s", problem.Command("berth recycle list"))
	}
	return err
}

// DestroyVM destroys a deleted VM with its volumes. The holder of the definition is first: after that, the VM
// cannot be recovered, and an interruption leaves ordinary deleted volumes.
func (m *Manager) DestroyVM(ctx context.Context, vm *volumerules.DeletedVM) (err error) {
	all := append([]*berthv1.Volume{vm.Holder}, vm.Volumes(m.cfg.Store.View())...)
	for _, v := range all {
		_ = m.note(v, stepDestroy, nil)
		_, err := m.update(ctx, v, func(_ *state.View, next *berthv1.Volume) error {
			if !volumerules.Deleted(next) {
				return problem.New(problem.Conflict, "name", "volume %q has just been restored", next.GetName())
			}
			moveToBin(next, true)
			return nil
		})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return err
		}
	}
	for i := 0; err == nil && i < len(all); i++ {
		err = m.awaitDestruction(ctx, all[i])
	}
	return err
}

func checkDeletable(view *state.View, v *berthv1.Volume, purge, force bool) error {
	if err := checkUnused(view, v, force); err != nil {
		return err
	}
	if err := volumerules.Pinned(v); err != nil && v.GetStatus() == berthv1.Volume_ready {
		return err
	}
	if purge {
		return nil
	}
	return volumerules.CheckBinLimit(view, v)
}

// Bin returns the deleted volumes of a namespace, or of all if it is empty, oldest first. It omits those of instances.
func Bin(view *state.View, namespace string) []*berthv1.Volume {
	all := slices.DeleteFunc(slices.Collect(view.Volumes(namespace)), func(v *berthv1.Volume) bool {
		return !volumerules.Deleted(v) || volumerules.InstanceOf(v) != nil
	})
	slices.SortStableFunc(all, volumerules.CompareDeletions)
	return all
}

// FindDeleted returns the newest volume in the recycle bin that has a name, and an ID with a prefix.
func FindDeleted(view *state.View, namespace, name, idPrefix string) (*berthv1.Volume, error) {
	for _, v := range slices.Backward(Bin(view, namespace)) {
		if volumerules.Name(v) == name && !footprint.DefinitionOnly(v) && strings.HasPrefix(v.GetState().GetId(), idPrefix) {
			return v, nil
		}
	}
	return nil, problem.New(problem.NotFound, "name", "the recycle bin has no volume %.80q", name).WithRemedy("see %s", problem.Command("berth recycle list"))
}

// Restore takes a volume out of the recycle bin, under a new name unless name is empty. The volume of a deleted VM
// needs force.
func (m *Manager) Restore(ctx context.Context, v *berthv1.Volume, name string, force bool) (*berthv1.Volume, error) {
	renamed := name != "" && name != volumerules.Name(v)
	if err := CheckName("new_name", name); renamed && err != nil {
		return nil, err
	}
	restored, err := m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		if vm := volumerules.DeletedVMOf(view, next); vm != nil && !force {
			return vm.Refusal(next)
		}
		if next.GetStatus() == berthv1.Volume_deleting {
			return problem.New(problem.Conflict, "name", "volume %q is being destroyed", volumerules.Name(next))
		}
		next.Name, next.State.DeleteTime, next.State.ExpireTime, next.State.DeletedVm = volumerules.Name(next), nil, nil, nil
		if renamed {
			next.Name, next.State.FormerName = name, next.GetName()
		}
		return nil
	})
	if problem.Is(err, problem.Exists) {
		return nil, problem.From(err).WithRemedy("choose a free name with %s %s NEW_NAME", problem.Command("berth volume restore"), volumerules.Name(v))
	} else if err != nil {
		return restored, err
	}
	if err := m.disown(ctx, restored); err != nil { // Delete tries again
		m.cfg.Log.Warn("a deleted VM still lists a restored volume", slog.String("namespace", v.GetNamespace()), slog.String("volume", restored.GetName()), slog.Any("error", err))
	}
	if renamed || volumerules.IsDirectory(restored) {
		m.relabel(ctx, restored)
	}
	return restored, nil
}

// disown removes a volume that has left the recycle bin from the deleted VM that it was a disk of, if any.
func (m *Manager) disown(ctx context.Context, v *berthv1.Volume) error {
	id := v.GetState().GetId()
	for _, vm := range volumerules.DeletedVMsWithID(m.cfg.Store.View(), v.GetNamespace(), id) {
		if vm.ID() == id {
			continue
		}
		_, err := m.update(ctx, vm.Holder, func(_ *state.View, next *berthv1.Volume) error { return volumerules.Disown(next, id) })
		if err != nil && !problem.Is(err, problem.NotFound) {
			return err
		}
	}
	return nil
}
