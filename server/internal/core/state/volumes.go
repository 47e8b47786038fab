package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// The volume table holds named volumes. Host volumes are only in Node.volumes. The key includes
// the node, because two nodes can report the same name after a snapshot restore.
var (
	volumesByName = newIndex(compareVolumes)
	volumesByNode = newIndex(func(a, b *berthv1.Volume) int {
		return cmp.Or(cmp.Compare(a.GetNodeId(), b.GetNodeId()), compareVolumes(a, b))
	})
	volumesByID = newIndex(func(a, b *berthv1.Volume) int {
		return cmp.Or(cmp.Compare(a.GetState().GetId(), b.GetState().GetId()), compareVolumes(a, b))
	})
	creatingVolumes      = newIndex(compareVolumes)
	instanceVolumes      = newIndex(compareVolumes)
	volumesInVMOperation = newIndex(compareVolumes)
	volumesByDirectory   = newLinks(compareVolumes)

	volumeSchema = &schema{
		table: TableVolumes, topic: "volume", scope: ScopeNamespace, namespacedKey: true,
		snapshot: recordsOf("volume", volumesByName.all, (*Tx).PutVolume),
	}
)

func compareVolumes(a, b *berthv1.Volume) int {
	if a.GetNamespace() != b.GetNamespace() {
		return cmp.Compare(a.GetNamespace(), b.GetNamespace())
	}
	return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}

// Volume returns the named volume on a node, or nil.
func (t *tables) Volume(namespace, name, nodeID string) *berthv1.Volume {
	return volumesByName.in(t).Get(&berthv1.Volume{Namespace: namespace, Name: name, NodeId: nodeID})
}

// Volumes iterates over the named volumes of a namespace, or of all namespaces if it is empty.
func (t *tables) Volumes(namespace string) iter.Seq[*berthv1.Volume] {
	return t.volumesIn(volumesByName, namespace)
}

// InstanceVolumes is like Volumes, for those of instances.
func (t *tables) InstanceVolumes(namespace string) iter.Seq[*berthv1.Volume] {
	return t.volumesIn(instanceVolumes, namespace)
}

// VolumesInVMOperation is like Volumes, for those that take part in an operation of a VM.
func (t *tables) VolumesInVMOperation(namespace string) iter.Seq[*berthv1.Volume] {
	return t.volumesIn(volumesInVMOperation, namespace)
}

// CreatingVolumes is like Volumes, for those with the status creating.
func (t *tables) CreatingVolumes(namespace string) iter.Seq[*berthv1.Volume] {
	return t.volumesIn(creatingVolumes, namespace)
}

func (t *tables) volumesIn(x index[*berthv1.Volume], namespace string) iter.Seq[*berthv1.Volume] {
	return from(x.in(t), &berthv1.Volume{Namespace: namespace}, func(v *berthv1.Volume) bool {
		return namespace == "" || v.GetNamespace() == namespace
	})
}

// VolumesNamed iterates over the volumes of one name. All but one have the status conflict.
func (t *tables) VolumesNamed(namespace, name string) iter.Seq[*berthv1.Volume] {
	return from(volumesByName.in(t), &berthv1.Volume{Namespace: namespace, Name: name}, func(v *berthv1.Volume) bool {
		return v.GetNamespace() == namespace && v.GetName() == name
	})
}

// VolumesWithPrefix iterates over the named volumes of a namespace whose names have a prefix.
func (t *tables) VolumesWithPrefix(namespace, prefix string) iter.Seq[*berthv1.Volume] {
	return from(volumesByName.in(t), &berthv1.Volume{Namespace: namespace, Name: prefix}, func(v *berthv1.Volume) bool {
		return v.GetNamespace() == namespace && strings.HasPrefix(v.GetName(), prefix)
	})
}

// VolumesWithID iterates over the volumes that have a VolumeState.id.
func (t *tables) VolumesWithID(id string) iter.Seq[*berthv1.Volume] {
	return from(volumesByID.in(t), &berthv1.Volume{State: &berthv1.VolumeState{Id: id}}, func(v *berthv1.Volume) bool { return v.GetState().GetId() == id })
}

// VolumesOn iterates over the named volumes of a node.
func (t *tables) VolumesOn(nodeID string) iter.Seq[*berthv1.Volume] {
	return from(volumesByNode.in(t), &berthv1.Volume{NodeId: nodeID}, func(v *berthv1.Volume) bool { return v.GetNodeId() == nodeID })
}

// VolumeClaims returns the claims on a named or host volume. An allocation holds its claim
// until its agent reports that it has exited.
func (t *tables) VolumeClaims(v *berthv1.Volume) (claims []*berthv1.VolumeClaim) {
	for row := range t.AllocRowsByNode(v.GetNodeId()) {
		if grant := row.Assignment().Volume(v.GetNamespace(), v.GetName()); grant != nil && row.HoldsGrant() {
			a := row.Alloc()
			claims = append(claims, &berthv1.VolumeClaim{AllocId: a.GetId(), AllocName: a.Name(), Namespace: a.GetNamespace(), Access: grant.GetAccess()})
		}
	}
	slices.SortFunc(claims, func(a, b *berthv1.VolumeClaim) int {
		return cmp.Or(cmp.Compare(a.GetAllocName(), b.GetAllocName()), cmp.Compare(a.GetAllocId(), b.GetAllocId()))
	})
	return claims
}

// ProvisionedMiB returns the space that is promised to the volumes in a pool, including deleted ones. nodeID is
// empty for a shared pool.
func (t *tables) ProvisionedMiB(pool, nodeID string) uint64 {
	return t.total(measureProvisioned, pool, nodeID)
}

// LocalFootprintMiB returns the sum of footprint.Of over a namespace's volumes in the pool "local".
func (t *tables) LocalFootprintMiB(namespace string) uint64 {
	return t.total(measureLocalFootprint, namespace, "")
}

// HasSharedVolumes reports whether a pool has a volume with VolumeSpec.shared.
func (t *tables) HasSharedVolumes(pool string) bool {
	return t.total(measureSharedVolumes, pool, "") > 0
}

// totalsOfVolume returns the parts of a volume, which may be nil.
func totalsOfVolume(v *berthv1.Volume) (parts []total) {
	for place, mib := range footprint.ByPlace(v) {
		parts = append(parts, total{measureProvisioned, place.Pool, place.NodeID, mib})
	}
	pool := v.GetState().GetPool()
	if pool == berthv1.LocalStorage {
		parts = append(parts, total{measure: measureLocalFootprint, name: v.GetNamespace(), sum: footprint.Of(v)})
	}
	if v.GetSpec().GetShared() {
		parts = append(parts, total{measure: measureSharedVolumes, name: pool, sum: 1})
	}
	return append(parts, quotaTotalsOfVolume(v)...)
}

// VolumesListing iterates over the instance volumes that list a directory on shared storage.
func (t *tables) VolumesListing(d *berthv1.SharedDirectory) iter.Seq[*berthv1.Volume] {
	return linked(volumesByDirectory, t, directoryKey(d))
}

func directoryKey(d *berthv1.SharedDirectory) string { return d.GetStorage() + "\x00" + d.GetPath() }

func directoryKeys(v *berthv1.Volume) (keys []string) {
	for _, d := range v.GetState().GetInstance().GetShared() {
		keys = append(keys, directoryKey(d))
	}
	return keys
}

// indexVolume replaces a volume in the indexes whose keys can change, and in the totals. Either volume may be nil.
func (tx *Tx) indexVolume(before, after *berthv1.Volume) {
	if before != nil {
		volumesByID.in(tx.tables).Delete(before)
	}
	if after != nil {
		volumesByID.put(tx, after)
	}
	v := cmp.Or(after, before)
	creatingVolumes.setMember(tx, v, after != nil && after.GetStatus() == berthv1.Volume_creating)
	instanceVolumes.setMember(tx, v, after.GetState().GetInstance() != nil)
	volumesInVMOperation.setMember(tx, v, after.GetState().GetOperation().GetVm() != nil)
	nodelessVolumes.setMember(tx, v, after.GetNodeId() != "" && tx.tables.Node(after.GetNodeId()) == nil)
	relink(volumesByBase, tx, baseKeys, before, after)
	relink(deletedVMsByVolume, tx, deletedVMKeys, before, after)
	relink(volumesByDirectory, tx, directoryKeys, before, after)
	tx.retotal(totalsOfVolume(before), totalsOfVolume(after))
}

// PutVolume stores a named volume.
func (tx *Tx) PutVolume(v *berthv1.Volume) {
	before, replaced := volumesByName.in(tx.tables).Set(v)
	volumesByNode.put(tx, v)
	tx.indexVolume(before, v)
	tx.recordChange(change{table: TableVolumes, namespace: v.GetNamespace(), key: v.GetName(), after: v, before: orNil(before, replaced)})
}

// DeleteVolume deletes the record of a named volume.
func (tx *Tx) DeleteVolume(v *berthv1.Volume) {
	if before, ok := volumesByName.in(tx.tables).Delete(v); ok {
		volumesByNode.in(tx.tables).Delete(v)
		tx.indexVolume(before, nil)
		tx.recordChange(change{table: TableVolumes, namespace: v.GetNamespace(), key: v.GetName(), before: before})
	}
}
