package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The volume table holds named volumes. Host volumes are only in Node.volumes. The key includes
// the node, because two nodes can report the same name after a snapshot restore.
var (
	volumesByName = newIndex(compareVolumes)
	volumesByNode = newIndex(func(a, b *berthv1.Volume) int {
		return cmp.Or(cmp.Compare(a.GetNodeId(), b.GetNodeId()), compareVolumes(a, b))
	})

	volumeSchema = &schema{
		table: TableVolumes, topic: "volume", scope: ScopeNamespace, namespacedKey: true,
		snapshot: recordsOf("volume", volumesByName.all, (*Tx).PutVolume),
	}
)

func compareVolumes(a, b *berthv1.Volume) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}

// Volume returns the named volume on a node, or nil.
func (t *tables) Volume(namespace, name, nodeID string) *berthv1.Volume {
	return get(volumesByName.in(t), &berthv1.Volume{Namespace: namespace, Name: name, NodeId: nodeID})
}

// Volumes iterates over the named volumes of a namespace, or of all namespaces if it is empty.
func (t *tables) Volumes(namespace string) iter.Seq[*berthv1.Volume] {
	return from(volumesByName.in(t), &berthv1.Volume{Namespace: namespace}, func(v *berthv1.Volume) bool {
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

// PutVolume stores a named volume.
func (tx *Tx) PutVolume(v *berthv1.Volume) {
	before, replaced := volumesByName.in(tx.tables).Set(v)
	volumesByNode.put(tx, v)
	tx.recordChange(change{table: TableVolumes, namespace: v.GetNamespace(), key: v.GetName(), after: v, before: orNil(before, replaced)})
}

// DeleteVolume deletes the record of a named volume.
func (tx *Tx) DeleteVolume(v *berthv1.Volume) {
	if before, ok := volumesByName.in(tx.tables).Delete(v); ok {
		volumesByNode.in(tx.tables).Delete(v)
		tx.recordChange(change{table: TableVolumes, namespace: v.GetNamespace(), key: v.GetName(), before: before})
	}
}
