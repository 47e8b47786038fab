package storage

import (
	"cmp"
	"context"
	"strings"

	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// optionalNode returns a node, or nil if nameOrID is empty.
func optionalNode(view *state.View, nameOrID string) (*berthv1.Node, error) {
	if nameOrID == "" {
		return nil, nil
	}
	return rpc.FindNode(view, nameOrID)
}

// describe returns the result of a change as the API shows it.
func (s volumeService) describe(v *berthv1.Volume, err error) (*berthv1.Volume, error) {
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, problem.New(problem.NotFound, "name", "the volume was deleted meanwhile")
	}
	return s.withUsage(describeVolume(s.a.Store.View(), v)), nil
}

// withUsage sets the last known usage in the result of describeVolume.
func (s volumeService) withUsage(v *berthv1.Volume) *berthv1.Volume {
	if v.GetState() != nil {
		v.State.UsedMib = s.a.Volumes.Usage(v).UsedMiB
		v.State.Restore = s.a.Volumes.WithProgress(s.a.Store.View(), v.GetNamespace(), v.GetState().GetRestore())
		v.State.SizeWarning = volumerules.SizeWarning(s.a.Store.View(), v, v.GetState().GetUsedMib())
		s.a.addVMBackup(v)
	}
	return v
}

func checkVolumeCount(ctx context.Context, view *state.View, namespace string) error {
	return rpc.CheckCount(ctx, view, "volume", namespace, volumerules.Counted(view, namespace))
}

// checkUnowned refuses the deletion or renaming of a volume that belongs to a VM or to a job's instance.
func checkUnowned(v *berthv1.Volume) error {
	switch {
	case v.GetState().GetVm() != "":
		return errVMDisk(v)
	case volumerules.InstanceOf(v) != nil:
		return volumerules.ErrInstanceVolume(v)
	}
	return nil
}

// errVMDisk refuses a change of a volume that its VM determines.
func errVMDisk(v *berthv1.Volume) error {
	return problem.New(problem.Conflict, "name", "volume %q is a disk of vm %q", v.GetName(), v.GetState().GetVm()).WithRemedy("change or remove the disk in the VM")
}

func (s volumeService) UpdateVolume(ctx context.Context, q *berthv1.UpdateVolumeRequest) (*berthv1.Volume, error) {
	view := s.a.Store.View()
	v, err := volumes.Find(view, rpc.NamespaceOf(q), q.GetName())
	node, nodeErr := optionalNode(view, q.GetNode())
	if err = cmp.Or(err, nodeErr); err == nil && !q.GetDryRun() {
		err = s.a.LimitShare(ctx, rpc.NamespaceOf(q))
	}
	if err != nil {
		return nil, err
	}
	if volumerules.InstanceOf(v) != nil {
		return nil, volumerules.ErrInstanceVolume(v)
	}
	if old, next := v.GetSpec(), q.GetSpec(); v.GetState().GetVm() != "" &&
		(cmp.Or(next.GetPool(), old.GetPool()) != old.GetPool() || cmp.Or(next.GetSizeMib(), old.GetSizeMib()) != old.GetSizeMib()) {
		return nil, errVMDisk(v)
	}
	return s.describe(s.a.Volumes.Update(ctx, v, volumes.Change{
		Spec: q.GetSpec(), Previous: q.GetPrevious(), Node: node, DryRun: q.GetDryRun(), Migrate: s.a.Core.Migrate,
	}))
}

func (s volumeService) RestoreVolume(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.Volume, error) {
	view := s.a.Store.View()
	v, err := volumes.FindDeleted(view, rpc.NamespaceOf(q), q.GetName(), q.GetItem())
	if err != nil {
		return nil, err
	}
	if err := checkVolumeCount(ctx, view, rpc.NamespaceOf(q)); err != nil {
		return nil, err
	}
	return s.describe(s.a.Volumes.Restore(ctx, v, q.GetNewName(), q.GetForce()))
}

func (s volumeService) DeleteVolumeFiles(ctx context.Context, q *berthv1.DeleteVolumeFilesRequest) (*berthv1.Volume, error) {
	v, err := volumes.Find(s.a.Store.View(), rpc.NamespaceOf(q), q.GetName())
	if err != nil {
		return nil, err
	}
	if owner := volumerules.Owner(s.a.Store.View(), v); owner != nil {
		if err := CheckUnprotectedDisks(s.a.Store.View(), owner.GetId(), "delete files on"); err != nil {
			return nil, err
		}
	}
	return s.describe(s.a.Volumes.DeleteFiles(ctx, v, q.GetPaths()))
}

func (s volumeService) operate(ctx context.Context, q *berthv1.VolumeRef, action berthv1.VolumeOperation_Action) (*berthv1.Volume, string, error) {
	v, err := volumes.Find(s.a.Store.View(), rpc.NamespaceOf(q), q.GetName())
	if err != nil {
		return nil, "", err
	}
	return s.a.Volumes.Operate(ctx, v, action, q.GetItem())
}

func (s volumeService) SnapshotVolume(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.VolumeSnapshot, error) {
	v, name, err := s.operate(ctx, q, berthv1.VolumeOperation_snapshot)
	snapshot := volumerules.SnapshotOf(v, name)
	if err == nil && snapshot == nil {
		err = volumerules.NoSnapshot(v, name)
	}
	return snapshot, err
}

func (s volumeService) DeleteVolumeSnapshot(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.Volume, error) {
	v, _, err := s.operate(ctx, q, berthv1.VolumeOperation_delete_snapshot)
	return s.describe(v, err)
}

func (s volumeService) RevertVolume(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.Volume, error) {
	prefix := strings.TrimRight(q.GetName(), "0123456789")
	for r := range s.a.Store.View().Resources(packkind.Pack.Name, rpc.NamespaceOf(q)) {
		if reason := packkind.Pack.Spec(r).GetRefuseRevert()[prefix]; reason != "" && prefix != q.GetName() {
			return nil, problem.New(problem.Conflict, "name", "volume %q of the installation %q cannot be reverted: %s", q.GetName(), r.GetName(), reason)
		}
	}
	v, _, err := s.operate(ctx, q, berthv1.VolumeOperation_revert)
	return s.describe(v, err)
}

func (s volumeService) BackupVolume(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.VolumeBackup, error) {
	v, err := volumes.Find(s.a.Store.View(), rpc.NamespaceOf(q), q.GetName())
	if err != nil {
		return nil, err
	}
	return s.a.Volumes.Backup(ctx, v, q.GetTarget())
}

func (s volumeService) ListVolumeBackups(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.ListVolumeBackupsResponse, error) {
	m, namespace := s.a.Volumes, rpc.NamespaceOf(q)
	if _, err := rpc.FindNamespace(s.a.Store.View(), namespace); err != nil {
		return nil, err
	}
	backups, err := m.Backups(ctx, namespace, q.GetName(), m.TargetFor(namespace, q.GetName(), q.GetTarget()))
	return &berthv1.ListVolumeBackupsResponse{Backups: backups}, err
}

func (s volumeService) VerifyVolumeBackup(ctx context.Context, q *berthv1.VolumeRef) (*berthv1.VolumeBackup, error) {
	m, namespace := s.a.Volumes, rpc.NamespaceOf(q)
	if _, err := rpc.FindNamespace(s.a.Store.View(), namespace); err != nil {
		return nil, err
	}
	return m.Verify(ctx, namespace, q.GetName(), m.TargetFor(namespace, q.GetName(), q.GetTarget()), q.GetItem())
}

func (s volumeService) ListPools(ctx context.Context, q *berthv1.ListPoolsRequest) (*berthv1.ListPoolsResponse, error) {
	if p := rpc.PermissionsOf(ctx); p.Missing(acl.ClusterRead) != 0 {
		return &berthv1.ListPoolsResponse{Pools: s.a.Volumes.OpenPools(q.GetName(), func(namespace string) bool { return p.Allows(acl.Read, namespace) })}, nil
	}
	return &berthv1.ListPoolsResponse{Pools: s.a.Volumes.Pools(ctx, q.GetName())}, nil
}

func (s volumeService) FormatPool(ctx context.Context, q *berthv1.FormatPoolRequest) (*berthv1.FormatPoolResponse, error) {
	return s.a.Volumes.FormatPool(ctx, q)
}
