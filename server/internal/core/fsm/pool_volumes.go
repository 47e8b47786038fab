package fsm

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// The servers own the records of volumes in pools, and node reports never change them. A placement
// rewrites the record of each volume that it claims, so a change that was decided without knowing of
// the claim fails its revision check.

func (a *applier) changePoolVolume(cmd *berthv1.PoolVolumeChanged) error {
	var checked []*berthv1.Volume
	for _, change := range append([]*berthv1.PoolVolumeChanged{cmd}, cmd.GetAlso()...) {
		if err := a.checkPoolVolume(change, checked); err != nil {
			return err
		}
		checked = append(checked, change.GetVolume())
	}
	for i, next := range checked {
		stored := volumerules.Stored(a, next)
		if i == 0 && cmd.GetRemove() {
			next = nil
		}
		a.replacePoolVolume(stored, next)
	}
	a.deductVolumes()
	return nil
}

// checkPoolVolume checks a change that follows the replacement of other records in the same entry.
func (a *applier) checkPoolVolume(cmd *berthv1.PoolVolumeChanged, earlier []*berthv1.Volume) error {
	next := cmd.GetVolume()
	if next.GetSpec() == nil || next.GetState().GetId() == "" {
		return problem.New(problem.Invalid, "volume", "the volume has no spec or no ID")
	}
	stored := volumerules.Stored(a, next)
	if stored.GetModifyRevision() != cmd.GetCheckRevision() {
		return problem.Stale("volume", next.GetName(), cmd.GetCheckRevision(), stored.GetModifyRevision())
	}
	if cmd.GetRemove() {
		return nil
	}
	return cmp.Or(volumerules.CheckChange(volumerules.After(a, earlier), stored, next), volumerules.CheckWriters(a, stored, next), checkVolumeKey(a.Keyring(), next))
}

// replacePoolVolume replaces a record, whose key may change. Either version may be nil.
func (a *applier) replacePoolVolume(stored, next *berthv1.Volume) {
	if stored != nil && (stored.GetName() != next.GetName() || stored.GetNodeId() != next.GetNodeId()) {
		a.DeleteVolume(stored)
	}
	if next != nil {
		a.PutVolume(cloneWith(next, func(v *berthv1.Volume) {
			v.CreateRevision, v.CreateTime = cmp.Or(stored.GetCreateRevision(), a.Revision()), cmp.Or(stored.GetCreateTime(), a.timestamp)
			v.ModifyRevision = a.Revision()
		}))
	}
	before, after := slices.Collect(volumerules.Places(stored)), slices.Collect(volumerules.Places(next))
	if slices.Equal(before, after) && footprint.Size(stored) == footprint.Size(next) && footprint.Charge(stored) == footprint.Charge(next) {
		return
	}
	for _, place := range append(before, after...) {
		if place.Pool == volumerules.LocalPool {
			if a.resizedNodes == nil {
				a.resizedNodes = map[string]bool{}
			}
			a.resizedNodes[place.NodeID] = true
		}
	}
}

// deductVolumes updates Node.volume_mib after volumes have changed. It replaces the usage of those
// nodes, and so must not run between the rows of a plan.
func (a *applier) deductVolumes() {
	if len(a.resizedNodes) == 0 {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(a.resizedNodes)) {
		node, mib := a.Node(id), volumerules.ReservedMiB(a, id)
		if node == nil || node.GetVolumeMib() == mib {
			continue
		}
		node = cloneWith(node, func(n *berthv1.Node) { n.VolumeMib, n.ModifyRevision = mib, a.Revision() })
		a.PutNode(node)
		if hardware, err := a.grants.hardware.Of(node); err == nil {
			a.grants.setHardware(id, hardware, a.AllocRowsByNode(id))
		}
	}
	a.resizedNodes = nil
}

// reserveLocalVolumes updates Node.volume_mib of all nodes if r holds the settings of the pool "local".
func (a *applier) reserveLocalVolumes(r *berthv1.Resource) {
	if r.GetKind() != storagekind.StoragePool.Name || r.GetName() != volumerules.LocalPool {
		return
	}
	a.resizedNodes = map[string]bool{}
	for n := range a.Nodes("") {
		a.resizedNodes[n.GetId()] = true
	}
	a.deductVolumes()
}

// volumeMiB returns Node.volume_mib for a node that registers.
func (a *applier) volumeMiB(id string) uint64 {
	if stored := a.Node(id); stored != nil {
		return stored.GetVolumeMib()
	}
	for range a.VolumesOn(id) { // the node was garbage-collected, and has returned
		return volumerules.ReservedMiB(a, id)
	}
	return 0
}

func inPool(grant *berthv1.VolumeGrant) bool { return grant.GetPool() != "" }

// bindVolumes checks an allocation's claims on volumes in pools, except those that it already holds.
// It returns the volumes as they are once the allocation is stored.
func (a *applier) bindVolumes(alloc *berthv1.Alloc, held *berthv1.Assignment) (records []*berthv1.Volume, err error) {
	if !slices.ContainsFunc(alloc.GetAssignment().GetVolumes(), inPool) {
		return nil, nil
	}
	job, node := a.JobVersion(alloc.GetNamespace(), alloc.GetJob(), alloc.GetJobVersion()), a.Node(alloc.GetNodeId())
	group, namespace := job.GroupNamed(alloc.GetGroup()), alloc.GetNamespace()
	claimant := &volumerules.Claimant{Alloc: alloc.ShallowCopy(), Gang: job.GetGang() || group.GetGang()}
	claimant.Alloc.NodeId = ""
	needs := map[string]uint64{} // by local pool
	for _, grant := range alloc.GetAssignment().GetVolumes() {
		if !inPool(grant) || held.Volume(namespace, grant.GetName()) != nil {
			continue
		}
		i := slices.IndexFunc(group.GetVolumes(), func(r *berthv1.VolumeRequest) bool {
			return volumerules.GrantOf(r, namespace, alloc.GetIndex()).GetName() == grant.GetName() && volumerules.InPool(a, r, namespace)
		})
		if i < 0 {
			return nil, problem.New(problem.Conflict, "assignment", "volume %s is not in a pool, or the group does not claim it", grant.GetName())
		}
		b := volumerules.Bind(a, claimant, group.GetVolumes()[i])
		if b.NodeID != node.GetId() {
			b.Float()
		}
		reason := cmp.Or(scheduler.GrantRefuses(node, grant), b.Refuses(node.GetId()))
		switch {
		case b.Err != nil:
			return nil, b.Err
		case reason != "" || !proto.Equal(b.Grant, grant) || b.NodeID != "" && b.NodeID != node.GetId() || held != nil && b.Volume != nil && b.NeedsMiB > 0:
			return nil, problem.New(problem.Conflict, "node "+node.GetName(), "%s", cmp.Or(reason, grant.Describe()+" is in another pool or on another node"))
		case b.NeedsMiB > 0:
			needs[grant.GetPool()] += b.NeedsMiB
			if err := volumerules.SpaceOf(a, volumerules.PoolNamed(a, grant.GetPool())).Check(node.GetId(), needs[grant.GetPool()]); err != nil {
				return nil, err
			}
		}
		records = append(records, b.Record(alloc.GetId(), node))
	}
	return records, nil
}

// countSharedClaims adds a gang member's claims on shared volumes to counts, which is by name, and applies the limit.
// bindVolumes sees only the members that are already stored.
func (a *applier) countSharedClaims(alloc *berthv1.Alloc, counts map[string]int) error {
	for _, grant := range alloc.GetAssignment().GetVolumes() {
		name := grant.GetName()
		if !grant.GetShared() {
			continue
		}
		if counts[name] == 0 {
			counts[name] = len(volumerules.Claims(a, volumerules.Find(a, grant.GetNamespace(), name)))
		}
		if counts[name]++; counts[name] > volumerules.MaxClaims {
			return problem.New(problem.Exhausted, "assignment", "the gang would exceed the limit of %d claims on volume %s", volumerules.MaxClaims, name)
		}
	}
	return nil
}

// recordClaims stores the result of bindVolumes.
func (a *applier) recordClaims(records []*berthv1.Volume) {
	for _, v := range records {
		a.replacePoolVolume(volumerules.Stored(a, v), v)
	}
}

// movesVolume reports whether an allocation's outcome decides which copy of a volume is current.
func (a *applier) movesVolume(namespace string, assignment *berthv1.Assignment) bool {
	return slices.ContainsFunc(assignment.GetVolumes(), func(grant *berthv1.VolumeGrant) bool {
		move := volumerules.Find(a, namespace, grant.GetName()).GetState().GetMove()
		return move.GetMethod() == berthv1.VolumeCopy_migration
	})
}

func checkVolumeKey(keyring *berthv1.Keyring, v *berthv1.Volume) error {
	if id := volumerules.Key(v).GetKeyId(); id != "" && len(keyring.Key(id).GetEncryptionKey()) == 0 {
		return problem.New(problem.Conflict, "volume", "volume %s needs key %s, which was rotated concurrently", v.GetName(), id).WithRemedy("try again")
	}
	return nil
}
