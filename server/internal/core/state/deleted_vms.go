package state

import (
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// deletedVMsByVolume holds the records that store a deleted VM's definition, by namespace and the IDs of the VM's volumes.
var deletedVMsByVolume = newLinks(compareVolumes)

// DeletedVMHolders iterates over the records that store the definition of a deleted VM, and have a VolumeState.id
// themselves or list it for a disk.
func (t *tables) DeletedVMHolders(namespace, volumeID string) iter.Seq[*berthv1.Volume] {
	return linked(deletedVMsByVolume, t, namespace+"\x00"+volumeID)
}

func deletedVMKeys(v *berthv1.Volume) []string {
	encoded := v.GetState().GetDeletedVm()
	if encoded == nil {
		return nil
	}
	var definition berthv1.Resource
	if proto.Unmarshal(encoded, &definition) != nil {
		return nil
	}
	prefix := v.GetNamespace() + "\x00"
	keys := []string{prefix + v.GetState().GetId()}
	for _, disk := range vmkind.VMResolved(&definition).GetDisks() {
		if id := disk.GetRecycledId(); id != "" && id != v.GetState().GetId() {
			keys = append(keys, prefix+id)
		}
	}
	return keys
}
