package volumes

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// TargetNode returns the ready node that is most likely to reach a backup target.
func TargetNode(view *state.View, target string) (*berthv1.Node, error) {
	if nodes := targetNodes(view, target, ""); len(nodes) > 0 {
		return nodes[0], nil
	}
	return nil, errNoNode
}

// AwaitCreated waits for the creation of a volume that an earlier call has begun.
func (m *Manager) AwaitCreated(ctx context.Context, v *berthv1.Volume) error {
	created, err := m.await(ctx, v, stepCreate, func(v *berthv1.Volume) bool { return v.GetStatus() != berthv1.Volume_creating })
	if err == nil && created.GetStatus() != berthv1.Volume_ready {
		return problem.New(problem.Conflict, "name", "volume %q is not ready", v.GetName()).WithRemedy("see %s %s", problem.Command("berth volume status"), v.GetName())
	}
	return err
}

// RestoreVM replaces the content of a VM's volumes and its own disks with a backup, and restarts the VM. It
// is a revert, so the leader completes it after any crash. parts are the volumes that the backup has. report is
// not called after RestoreVM has returned.
func (m *Manager) RestoreVM(ctx context.Context, vm *volumerules.VM, parts []*berthv1.VMSnapshotVolume, source *berthv1.VMRestore, report func(*berthv1.CopyProgress)) error {
	var reporting sync.WaitGroup
	defer reporting.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	updates := make(chan *berthv1.CopyProgress, 16)
	m.restores.LoadOrStore(vm.Alloc.GetId(), updates)
	defer m.restores.CompareAndDelete(vm.Alloc.GetId(), updates)
	reporting.Go(func() {
		for ctx.Err() == nil {
			select {
			case p := <-updates:
				report(p)
			case <-ctx.Done():
			}
		}
	})
	s := &berthv1.VMSnapshot{Job: vm.Alloc.GetJob(), Task: vm.Task.GetName(), Volumes: parts}
	_, err := m.operateVM(ctx, vm, s, func(view *state.View, i int, v *berthv1.Volume) (_ *berthv1.VolumeOperation, err error) {
		op := &berthv1.VMOperation{Restore: source}
		if i == 0 {
			err = addSettings(op, vm.Reverted)
		}
		return &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_revert, Vm: op}, cmp.Or(err, checkSoleUser(view, v, vm))
	})
	return err
}

// noteProgress passes an agent's chunk to the call that waits for the restore. A slow caller misses it.
func (m *Manager) noteProgress(op *berthv1.VMOperation, f *berthv1.StreamFrame) {
	waiting, _ := m.restores.Load(op.GetAllocId())
	p := &berthv1.CopyProgress{}
	if updates, ok := waiting.(chan *berthv1.CopyProgress); ok && proto.Unmarshal(f.GetChunk().GetData(), p) == nil {
		select {
		case updates <- p:
		default:
		}
	}
}

// addRestoreAccess adds the backup target to the order of a restore.
func (m *Manager) addRestoreAccess(view *state.View, order *berthv1.VolumeOrder) error {
	source := order.GetVm().GetRestore()
	if source.GetTarget() == "" {
		return nil
	}
	namespace, _, _ := strings.Cut(source.GetMachine(), "/")
	access, err := m.BackupAccess(view, namespace, source.GetTarget())
	withAccess(order, access)
	return err
}

// SnapshotSources returns, by disk, what a node needs to read a snapshot of a VM's volumes.
func (m *Manager) SnapshotSources(view *state.View, vm *volumerules.VM, name string) (map[string]*berthv1.VolumeOrder, error) {
	sources := map[string]*berthv1.VolumeOrder{}
	for _, s := range vm.Snapshots() {
		for i, v := range vm.Volumes {
			part := volumerules.PartOn(v, s.GetVm())
			if s.GetName() != name || part == nil || vm.Parts[i].GetDisk() == "" {
				continue
			}
			access, err := m.access(view, v)
			if err = cmp.Or(volumerules.CheckSnapshot(v, part.GetName()), err); err != nil {
				return nil, err
			}
			sources[vm.Parts[i].GetDisk()] = &berthv1.VolumeOrder{Access: access, Name: volumerules.StoredName(part)}
		}
	}
	return sources, nil
}
