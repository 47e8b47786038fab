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
	creatingVolumes = newIndex(compareVolumes)
	provisions      = newIndex(func(a, b provision) int { return cmp.Or(cmp.Compare(a.Pool, b.Pool), cmp.Compare(a.NodeID, b.NodeID)) })

	volumeSchema = &schema{
		table: TableVolumes, topic: "volume", scope: ScopeNamespace, namespacedKey: true,
		snapshot: recordsOf("volume", volumesByName.all, (*Tx).PutVolume),
	}
)

// provision is the space that is promised to the volumes in a place.
type provision struct {
	footprint.Place
	mib uint64
}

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

// CreatingVolumes iterates over the named volumes with the status creating.
func (t *tables) CreatingVolumes() iter.Seq[*berthv1.Volume] { return creatingVolumes.all(t) }

// ProvisionedMiB returns the space that is promised to the volumes in a pool, including deleted ones. nodeID is
// empty for a shared pool.
func (t *tables) ProvisionedMiB(pool, nodeID string) uint64 {
	return provisions.in(t).Get(provision{Place: footprint.Place{Pool: pool, NodeID: nodeID}}).mib
}

// indexVolume replaces a volume in volumesByID, creatingVolumes and provisions. Either volume may be nil.
func (tx *Tx) indexVolume(before, after *berthv1.Volume) {
	if before != nil {
		volumesByID.in(tx.tables).Delete(before)
	}
	if after != nil {
		volumesByID.put(tx, after)
	}
	if after != nil && after.GetStatus() == berthv1.Volume_creating {
		creatingVolumes.put(tx, after)
	} else if before != nil {
		creatingVolumes.in(tx.tables).Delete(before)
	}
	for place, mib := range footprint.ByPlace(after) {
		provisions.put(tx, provision{place, tx.ProvisionedMiB(place.Pool, place.NodeID) + mib})
	}
	for place, mib := range footprint.ByPlace(before) {
		if left := (provision{place, tx.ProvisionedMiB(place.Pool, place.NodeID) - mib}); left.mib > 0 {
			provisions.put(tx, left)
		} else {
			provisions.in(tx.tables).Delete(left)
		}
	}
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
