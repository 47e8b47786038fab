package volumerules

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DeletedVM is a VM in the recycle bin (docs/develop/design/workloads.md). Its volumes are restored, destroyed and expire together.
type DeletedVM struct {
	Resource *berthv1.Resource
	Resolved *berthv1.VMResolved
	// Holder is the record that stores the definition. It has the item's ID and times.
	Holder *berthv1.Volume
}

// DeletedVMs returns the deleted VMs of a namespace, or of all if it is empty, oldest first. The result includes
// those whose volumes are still moving to the recycle bin.
func DeletedVMs(s State, namespace string) []*DeletedVM { return deletedVMsAmong(s.Volumes(namespace)) }

// DeletedVMsWithID is like DeletedVMs, for the VMs that have an ID among their RecordIDs.
func DeletedVMsWithID(s State, namespace, id string) []*DeletedVM {
	return deletedVMsAmong(s.DeletedVMHolders(namespace, id))
}

// DeletedVMsNamed is like DeletedVMs, for the VMs that had a name.
func DeletedVMsNamed(s State, namespace, name string) []*DeletedVM {
	all := deletedVMsAmong(s.VolumesWithPrefix(namespace, name+"."))
	return slices.DeleteFunc(all, func(vm *DeletedVM) bool { return vm.Resource.GetName() != name })
}

func deletedVMsAmong(volumes iter.Seq[*berthv1.Volume]) (all []*DeletedVM) {
	for v := range volumes {
		encoded := v.GetState().GetDeletedVm()
		if encoded == nil || v.GetStatus() == berthv1.Volume_deleting {
			continue
		}
		if r := new(berthv1.Resource); proto.Unmarshal(encoded, r) == nil {
			all = append(all, &DeletedVM{Resource: r, Resolved: vmkind.VMResolved(r), Holder: v})
		}
	}
	slices.SortStableFunc(all, func(a, b *DeletedVM) int { return CompareDeletions(a.Holder, b.Holder) })
	return all
}

// CompareDeletions orders volumes by the time of their deletion.
func CompareDeletions(a, b *berthv1.Volume) int {
	return a.GetState().GetDeleteTime().AsTime().Compare(b.GetState().GetDeleteTime().AsTime())
}

// DeletedVMOf returns the deleted VM that needs a volume in the recycle bin, or nil.
func DeletedVMOf(s State, v *berthv1.Volume) *DeletedVM {
	if !Deleted(v) {
		return nil
	}
	if vms := DeletedVMsWithID(s, v.GetNamespace(), v.GetState().GetId()); len(vms) > 0 {
		return vms[0]
	}
	return nil
}

// Disown removes a volume's ID from the definition that holder stores, if it stores one.
func Disown(holder *berthv1.Volume, id string) (err error) {
	encoded, r := holder.GetState().GetDeletedVm(), new(berthv1.Resource)
	if err := proto.Unmarshal(encoded, r); err != nil || encoded == nil {
		return err
	}
	resolved := vmkind.VMResolved(r)
	for _, disk := range resolved.GetDisks() {
		if disk.GetRecycledId() == id {
			disk.RecycledId = "" // the disk stays listed, so that a recovery warns of it
		}
	}
	r.Resolved = resource.Encode(resolved)
	holder.State.DeletedVm, err = proto.Marshal(r)
	return err
}

// ID returns the item's ID in the recycle bin.
func (vm *DeletedVM) ID() string { return vm.Holder.GetState().GetId() }

// RecordIDs returns the IDs of the holder and of the VM's other volumes.
func (vm *DeletedVM) RecordIDs() []string {
	ids := []string{vm.ID()}
	for _, disk := range vm.Resolved.GetDisks() {
		if id := disk.GetRecycledId(); id != "" && id != vm.ID() {
			ids = append(ids, id)
		}
	}
	return ids
}

// Volume returns the volume of a disk, or nil if it has left the recycle bin.
func (vm *DeletedVM) Volume(s State, disk *berthv1.VMOwnedDisk) *berthv1.Volume {
	v := Stored(s, &berthv1.Volume{
		Namespace: vm.Holder.GetNamespace(), Name: vm.Resource.GetName() + "." + disk.GetName(), State: &berthv1.VolumeState{Id: disk.GetRecycledId()},
	})
	if !Deleted(v) || v.GetStatus() != berthv1.Volume_ready {
		return nil
	}
	return v
}

// Volumes returns the VM's volumes in the recycle bin.
func (vm *DeletedVM) Volumes(s State) (all []*berthv1.Volume) {
	for _, disk := range vm.Resolved.GetDisks() {
		if v := vm.Volume(s, disk); v != nil {
			all = append(all, v)
		}
	}
	return all
}

// Refusal returns the error for restoring or destroying one of the VM's volumes separately.
func (vm *DeletedVM) Refusal(v *berthv1.Volume) error {
	return problem.New(problem.Conflict, "name", "volume %s is a disk of the deleted VM %q", Name(v), vm.Resource.GetName()).
		WithRemedy("recover the VM with %s %s -id %.8s, destroy it with %s %.8s, or take the disk away from it with %s -force %s",
			problem.Command("berth vm recover"), vm.Resource.GetName(), vm.ID(), problem.Command("berth recycle delete"), vm.ID(), problem.Command("berth volume restore"), Name(v))
}
