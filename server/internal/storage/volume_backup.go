package storage

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage/backuprules"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// addVMBackup sets the last backup of a described volume to that of its VM, if that includes the volume and is newer.
func (a *Service) addVMBackup(v *berthv1.Volume) {
	x, view := v.GetState(), a.Store.View()
	if x.GetBackupOrigin() != backuprules.VM || len(v.GetClaims()) == 0 {
		return
	}
	alloc := view.Alloc(v.GetClaims()[0].GetAllocId())
	if alloc == nil {
		return
	}
	group := rpc.JobOfAlloc(view, alloc).GroupNamed(alloc.GetGroup())
	var oldest *berthv1.VolumeBackup // an instance's volume can hold the disks of several VMs
	for _, t := range backuprules.VMTasks(group) {
		attached := slices.ContainsFunc(volumerules.VMOf(view, alloc, group, t.GetName()).Volumes, func(d *berthv1.Volume) bool { return d.GetState().GetId() == x.GetId() })
		if !attached && (x.GetInstance() == nil || !t.HasPersistentDisks()) {
			continue
		}
		if taken := a.NewestBackup(alloc, t.GetName()).GetTime(); oldest == nil || taken.AsTime().Before(oldest.GetCreateTime().AsTime()) {
			oldest = &berthv1.VolumeBackup{Volume: v.GetName(), CreateTime: taken}
		}
	}
	if taken := oldest.GetCreateTime().AsTime(); taken.After(v.GetCreateTime().AsTime()) && taken.After(x.GetLastBackup().GetCreateTime().AsTime()) {
		x.LastBackup, x.BackupError = oldest, ""
	}
}
