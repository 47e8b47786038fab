package backup

import (
	"cmp"
	"context"
	"strings"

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
