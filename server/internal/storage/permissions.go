package storage

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"VolumeService/ListVolumes":          permit.Listing(acl.Read),
	"VolumeService/ListPools":            permit.ForTenants(),
	"VolumeService/FormatPool":           permit.InCluster(acl.ClusterWrite),
	"VolumeService/GetVolume":            permit.InNamespace(acl.Read),
	"VolumeService/CreateVolume":         creatingVolume(),
	"VolumeService/DeleteVolume":         permit.InNamespace(acl.Storage),
	"VolumeService/UpdateVolume":         permit.InNamespace(acl.Storage),
	"VolumeService/DeleteVolumeFiles":    permit.InNamespace(acl.Storage).Transfer(),
	"VolumeService/RenameVolume":         permit.InNamespace(acl.Storage),
	"VolumeService/RestoreVolume":        permit.InNamespace(acl.Storage),
	"VolumeService/SnapshotVolume":       permit.InNamespace(acl.Storage),
	"VolumeService/DeleteVolumeSnapshot": permit.InNamespace(acl.Storage),
	"VolumeService/RevertVolume":         permit.InNamespace(acl.Storage),
	"VolumeService/BackupVolume":         permit.InNamespace(acl.Storage).Transfer(),
	"VolumeService/ListVolumeBackups":    permit.InNamespace(acl.Read),
	"VolumeService/VerifyVolumeBackup":   permit.InNamespace(acl.Storage).Transfer(),

	"RecycleService/ListRetainedDisks":   permit.Listing(acl.Read),
	"RecycleService/RestoreRetainedDisk": onRetainedDisk(),
	"RecycleService/DeleteRetainedDisk":  onRetainedDisk(),
	"RecycleService/StartEmpty":          permit.OnAlloc(acl.Storage),
}

// creatingVolume is the rule of CreateVolume. Data without a record may have belonged to any namespace.
func creatingVolume() permit.Rule {
	one := permit.InNamespace(acl.Storage)
	return permit.Checked(acl.Storage, func(ctx context.Context, c permit.Call, req proto.Message) error {
		if permit.FieldOf(req, "adopt").Get() != "" {
			if err := c.Require(acl.Storage, rpc.AnyNamespace, "adopt"); err != nil {
				return err
			}
		}
		return one.Check(ctx, c, req)
	})
}

// onRetainedDisk authorizes access to a retained disk and to the allocation that it is restored
// to.
func onRetainedDisk() permit.Rule {
	return permit.Checked(acl.Storage, func(ctx context.Context, c permit.Call, req proto.Message) error {
		id := permit.FieldOf(req, "disk_id")
		disk, err := FindRetained(c.View(), id.Get())
		if err != nil {
			return err
		}
		if !c.Permissions().Allows(acl.Read, disk.GetNamespace()) {
			c.Conceal()
			return ErrNoRetainedDisk(id.Get())
		}
		id.Set(disk.GetId())
		if permit.FieldOf(req, "alloc_id").Get() != "" {
			if _, err := c.AuthorizeAlloc(ctx, req, acl.Storage); err != nil {
				return err
			}
		}
		if _, restores := req.(*berthv1.RestoreRetainedDiskRequest); restores && disk.GetVm() != "" {
			return c.Require(acl.Storage|acl.Submit, disk.GetNamespace(), "")
		}
		return c.Require(acl.Storage, cmp.Or(disk.GetNamespace(), rpc.AnyNamespace), "")
	})
}
