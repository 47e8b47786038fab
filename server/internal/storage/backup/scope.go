package backup

import (
	"cmp"
	"context"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// withScope specifies whose VM backups an order concerns.
func (s backupService) withScope(ctx context.Context, order *berthv1.StreamOrder) error {
	ref := cmp.Or(order.GetListBackups(), order.GetVerifyBackup(), order.GetStageBackup(), order.GetCapture().GetBackup())
	create, restore := order.GetBackup(), order.GetRestore()
	if ref == nil && create == nil && restore == nil {
		return nil
	}
	scope := &berthv1.VMBackupScope{Namespaces: map[string]*berthv1.BackupScope{}, AllOwners: rpc.PermissionsOf(ctx).ManagesAllData()}
	if id := cmp.Or(ref.GetAllocId(), create.GetRequest().GetAllocId(), restore.GetAllocId()); id != "" {
		task := cmp.Or(ref.GetTask(), create.GetRequest().GetTask(), restore.GetTask())
		alloc, job, _, err := s.a.LocateTask(ctx, id, &task)
		if err != nil {
			return err
		}
		scope.Machine, scope.JobRevision = backupVMName(alloc, task), job.GetCreateRevision()
		vm := volumerules.VMOf(s.a.Store.View(), alloc, job.GroupNamed(alloc.GetGroup()), task)
		for i, v := range vm.Volumes {
			if source := v.GetSpec().GetRestore(); source != "" {
				scope.RestoredVolumes = append(scope.RestoredVolumes, &berthv1.BackupDisk{Name: vm.Parts[i].GetDisk(), VolumeId: v.GetState().GetId(), Restore: source})
			}
		}
	}
	view := s.a.Store.View()
	name, _, _ := strings.Cut(cmp.Or(ref.GetMachine(), create.GetMachine(), restore.GetMachine()), "/")
	for ns := range view.Namespaces() {
		if name == "" || name == ns.GetName() {
			scope.Namespaces[ns.GetName()] = volumes.BackupScope(view, ns.GetName(), "")
		}
	}
	order.BackupScope = scope
	return nil
}

// withTarget adds the access to a backup target to an order whose place names one.
func (s backupService) withTarget(order *berthv1.StreamOrder) error {
	ref := cmp.Or(order.GetListBackups(), order.GetVerifyBackup(), order.GetStageBackup(), order.GetCapture().GetBackup())
	place := cmp.Or(ref.GetPlace(), order.GetBackup().GetRequest().GetPlace(), order.GetRestore().GetPlace())
	name, ok := strings.CutPrefix(place, berthv1.TargetPlacePrefix)
	if !ok {
		return nil
	}
	namespace, _, ok := strings.Cut(cmp.Or(ref.GetMachine(), order.GetBackup().GetMachine(), order.GetRestore().GetMachine()), "/")
	if !ok {
		return problem.New(problem.Invalid, "machine", "a backup target needs the name of a VM").WithRemedy("specify namespace/job.group[0]/task")
	}
	var err error
	order.BackupAccess, err = s.a.volumes.BackupAccess(s.a.Store.View(), namespace, name)
	return err
}
