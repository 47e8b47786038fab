package storage

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// ownersInBin maps the IDs of records to the deleted VMs that need them. An empty namespace means all.
func ownersInBin(view *state.View, namespace string) map[string]*volumerules.DeletedVM {
	owners := map[string]*volumerules.DeletedVM{}
	for _, vm := range volumerules.DeletedVMs(view, namespace) {
		for _, id := range vm.RecordIDs() {
			owners[id] = vm
		}
	}
	return owners
}

// deletedVolumes returns the volumes in the recycle bin, with the names of their deleted VMs.
func deletedVolumes(view *state.View, namespace string) []*berthv1.Volume {
	all, owners := slices.DeleteFunc(volumes.Bin(view, namespace), footprint.DefinitionOnly), ownersInBin(view, namespace)
	for i, v := range all {
		if vm := owners[v.GetState().GetId()]; vm != nil {
			all[i] = proto.CloneOf(v)
			all[i].State.Vm = vm.Resource.GetName()
		}
	}
	return all
}

// binItems returns the deleted VMs and the other deleted volumes as items of the recycle bin, oldest first.
func binItems(view *state.View, namespace string) (items []*berthv1.RetainedDisk) {
	owners := ownersInBin(view, namespace)
	for _, v := range volumes.Bin(view, namespace) {
		switch vm := owners[v.GetState().GetId()]; {
		case vm != nil && vm.Holder == v:
			items = append(items, retainedVM(view, vm))
		case vm == nil && !footprint.DefinitionOnly(v):
			items = append(items, retainedVolume(v))
		}
	}
	return items
}

func retainedVolume(v *berthv1.Volume) *berthv1.RetainedDisk {
	x, reason := v.GetState(), "the volume was deleted"
	if v.GetStatus() == berthv1.Volume_deleting {
		reason = cmp.Or(v.GetStatusReason(), "the volume is being destroyed")
	}
	return &berthv1.RetainedDisk{
		Id: x.GetId(), Namespace: v.GetNamespace(), Volume: volumerules.Name(v), Pool: x.GetPool(), NodeId: v.GetNodeId(), NodeName: v.GetNodeName(),
		Reason: reason, Bytes: footprint.Charge(v) << 20, CreateTime: v.GetCreateTime(), DeleteTime: x.GetDeleteTime(), ExpireTime: x.GetExpireTime(),
	}
}

func retainedVM(view *state.View, vm *volumerules.DeletedVM) *berthv1.RetainedDisk {
	d := retainedVolume(vm.Holder)
	d.Vm, d.Bytes, d.CreateTime, d.Reason = vm.Resource.GetName(), 0, vm.Resource.GetCreateTime(), "the VM was deleted"
	if footprint.DefinitionOnly(vm.Holder) {
		d.Volume = ""
	}
	for _, v := range vm.Volumes(view) {
		d.Volumes, d.Bytes = append(d.Volumes, volumerules.Name(v)), d.GetBytes()+footprint.Charge(v)<<20
		d.NodeId, d.NodeName = cmp.Or(d.GetNodeId(), v.GetNodeId()), cmp.Or(d.GetNodeName(), v.GetNodeName())
	}
	return d
}

// restoreItem serves RestoreRetainedDisk for a deleted VM or volume.
func (s recycleService) restoreItem(ctx context.Context, d *berthv1.RetainedDisk, allocID string) (*berthv1.RestoreRetainedDiskResponse, error) {
	if allocID != "" {
		return nil, problem.New(problem.Invalid, "alloc_id", "a VM or a volume is restored under its name, not to an allocation")
	}
	if d.GetVm() != "" {
		warnings, err := s.a.RecoverVM(ctx, d.GetNamespace(), d.GetVm(), d.GetId())
		return &berthv1.RestoreRetainedDiskResponse{Vm: d.GetVm(), Warnings: warnings}, err
	}
	_, err := volumeService{a: s.a}.RestoreVolume(ctx, &berthv1.VolumeRef{Namespace: d.GetNamespace(), Name: d.GetVolume(), Item: d.GetId()})
	return &berthv1.RestoreRetainedDiskResponse{Volume: d.GetVolume()}, err
}

// destroyItem serves DeleteRetainedDisk for a deleted VM or volume.
func (s recycleService) destroyItem(ctx context.Context, view *state.View, d *berthv1.RetainedDisk) error {
	if d.GetVm() != "" {
		return s.a.Volumes.DestroyVM(ctx, ownersInBin(view, d.GetNamespace())[d.GetId()])
	}
	v, err := volumes.FindDeleted(view, d.GetNamespace(), d.GetVolume(), d.GetId())
	if err == nil {
		_, err = s.a.Volumes.Delete(ctx, v, true, false)
	}
	return err
}
