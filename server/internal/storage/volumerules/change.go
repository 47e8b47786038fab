package volumerules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/inspect"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// The kinds of content.
const (
	Filesystem = "filesystem"
	Disk       = "disk"
)

// New returns the record of a volume that has yet to be created. spec must have its pool and size.
func New(namespace, name, id string, spec *berthv1.VolumeSpec, node *berthv1.Node) *berthv1.Volume {
	spec = proto.CloneOf(spec)
	if spec.GetImage() != "" {
		spec.Content = cmp.Or(spec.GetContent(), Disk)
	}
	spec.Content = cmp.Or(spec.GetContent(), Filesystem)
	return &berthv1.Volume{
		Namespace: namespace, Name: name, Type: berthv1.VolumeNamed, NodeId: node.GetId(), NodeName: node.GetName(),
		Status: berthv1.Volume_creating, Spec: spec,
		State: &berthv1.VolumeState{
			Id: id, Pool: spec.GetPool(), SizeMib: spec.GetSizeMib(),
			Blank: spec.GetContent() == Disk && spec.GetImage()+spec.GetClone()+spec.GetRestore() == "",
		},
	}
}

// CloneSource returns the volume and the snapshot, which may be "", that a spec clones.
func CloneSource(s State, namespace string, spec *berthv1.VolumeSpec) (*berthv1.Volume, string, error) {
	name, snapshot, _ := strings.Cut(spec.GetClone(), "@")
	source := Find(s, namespace, name)
	switch {
	case source == nil || source.GetStatus() != berthv1.Volume_ready:
		return nil, "", problem.New(problem.NotFound, "clone", "volume %q does not exist in a pool, or is not ready", name).WithRemedy("see %s", problem.Command("berth volume list"))
	case IsDirectory(source):
		return nil, "", NeedsSize(source, "be cloned")
	case snapshot == "" && source.GetState().GetStandby():
		return nil, "", problem.New(problem.Conflict, "clone", "volume %s is a standby copy, which may be incomplete", name).
			WithRemedy("clone a snapshot, or run %s %s", problem.Command("berth replication rehearse"), source.GetState().GetReplication())
	case snapshot == "" && source.GetState().GetRestore().Incomplete():
		return nil, "", Incomplete(source)
	case snapshot != "":
		if err := CheckSnapshot(source, snapshot); err != nil {
			return nil, "", err
		}
	}
	return source, snapshot, nil
}

// InheritFromClone completes a spec from the volume that it clones, and returns that volume.
func InheritFromClone(s State, namespace string, spec *berthv1.VolumeSpec) (*berthv1.Volume, error) {
	source, snapshot, err := CloneSource(s, namespace, spec)
	if err != nil {
		return nil, err
	}
	size, from := cmp.Or(SnapshotOf(source, snapshot).GetSizeMib(), footprint.Size(source)), source.GetSpec()
	spec.Pool, spec.SizeMib, spec.Content = cmp.Or(spec.GetPool(), source.GetState().GetPool()), cmp.Or(spec.GetSizeMib(), size), cmp.Or(spec.GetContent(), from.GetContent())
	switch {
	case spec.GetPool() != source.GetState().GetPool():
		return nil, problem.New(problem.Invalid, "pool", "a clone is created in the pool of its source, %s", source.GetState().GetPool()).WithRemedy("omit the pool, and move the clone afterwards")
	case spec.GetSizeMib() < size:
		return nil, problem.New(problem.Invalid, "size", "the clone cannot be smaller than its source, which has %d MiB", size).WithRemedy("omit the size")
	case spec.GetContent() != from.GetContent():
		return nil, problem.New(problem.Invalid, "content", "volume %s is a %s, and so is its clone", source.GetName(), from.GetContent()).WithRemedy("omit the content")
	case spec.GetShared() && !from.GetShared():
		return nil, problem.New(problem.Invalid, "shared", "volume %s is not shared, so its clone cannot be", source.GetName()).WithRemedy("restore a backup into a shared volume")
	case spec.GetEncrypted() && !from.GetEncrypted():
		return nil, problem.New(problem.Invalid, "encrypted", "volume %s is not encrypted, so its clone cannot be", source.GetName()).WithRemedy("restore a backup into an encrypted volume")
	}
	spec.Encrypted, spec.Shared = from.GetEncrypted(), from.GetShared()
	return source, nil
}

// SnapshotOf returns a volume's snapshot, or nil.
func SnapshotOf(v *berthv1.Volume, name string) *berthv1.VolumeSnapshot {
	for _, snapshot := range v.GetState().GetSnapshots() {
		if snapshot.GetName() == name {
			return snapshot
		}
	}
	return nil
}

// StoredName returns the name of a snapshot, which may be nil, in its pool.
func StoredName(s *berthv1.VolumeSnapshot) string { return cmp.Or(s.GetId(), s.GetName()) }

// CheckSnapshot returns an error unless a volume has a snapshot whose content can be read.
func CheckSnapshot(v *berthv1.Volume, name string) error {
	switch s := SnapshotOf(v, name); {
	case s == nil:
		return NoSnapshot(v, name)
	case s.GetMissing():
		return problem.New(problem.NotFound, "item", "snapshot %q of volume %s is no longer in its pool", name, v.GetName()).
			WithRemedy("remove its record with %s %s %s", problem.Command("berth volume snapshot delete"), v.GetName(), name)
	}
	return nil
}

// NoSnapshot returns the error for a missing snapshot.
func NoSnapshot(v *berthv1.Volume, name string) error {
	return problem.New(problem.NotFound, "item", "volume %s has no snapshot %.80q", v.GetName(), name).WithRemedy("see %s", inspect.Volume(v.GetName()))
}

// Busy returns an error if a volume has an unfinished change, or nil.
func Busy(v *berthv1.Volume) *problem.Error {
	var activity string
	switch x := v.GetState(); {
	case x.GetStandby():
		return problem.New(problem.Conflict, "name", "volume %s is the standby copy of replication %q", v.GetName(), x.GetReplication()).
			WithRemedy("use the volume at the primary site; see %s", problem.Command("berth replication list"))
	case v.GetStatus() != berthv1.Volume_ready:
		activity = "is " + v.GetStatus().String()
	case x.GetMove() != nil || slices.ContainsFunc(x.GetLeftovers(), func(c *berthv1.VolumeCopy) bool { return c.GetMethod() == berthv1.VolumeCopy_mirror }):
		activity = "is being moved"
	case x.GetOperation().GetVm().GetRestore() != nil:
		activity = "is being restored from a backup"
	case x.GetOperation() != nil:
		activity = "is busy with the operation " + x.GetOperation().GetAction().String()
	default:
		return nil
	}
	return problem.New(problem.Conflict, "name", "volume %s %s", v.GetName(), activity).WithRemedy("wait for it; see %s", inspect.Volume(v.GetName()))
}

// Immovable returns why a volume cannot start to move now, or nil.
func Immovable(s State, v *berthv1.Volume) *problem.Error {
	if n := len(v.GetState().GetSnapshots()); n > 0 && s.FeatureLevel() < VMSnapshotLevel {
		return problem.New(problem.Conflict, "name", "volume %s cannot move, because it would lose its snapshots (%d)", v.GetName(), n).
			WithRemedy("delete them with %s %s SNAPSHOT", problem.Command("berth volume snapshot delete"), v.GetName())
	}
	return Pinned(v)
}

// Pinned returns why a volume must keep its name and its place now, or nil.
func Pinned(v *berthv1.Volume) *problem.Error {
	if x := v.GetState(); x.GetReplication() != "" && !x.GetStandby() {
		return problem.New(problem.Conflict, "name", "volume %s is replicated to another site", v.GetName()).
			WithRemedy("delete its copy first, with %s replication %s", problem.Command("berth delete"), x.GetReplication())
	}
	return Busy(v)
}

// Uncopied returns the snapshots that a volume's move has yet to copy, oldest first.
func Uncopied(v *berthv1.Volume) []*berthv1.VolumeSnapshot {
	move := v.GetState().GetMove()
	return slices.DeleteFunc(slices.Clone(v.GetState().GetSnapshots()), func(s *berthv1.VolumeSnapshot) bool {
		return move == nil || s.GetMissing() || slices.ContainsFunc(move.GetSnapshots(), func(c *berthv1.VolumeSnapshot) bool { return c.GetName() == StoredName(s) })
	})
}

// HasLeftover reports whether an earlier move has left a copy in a place.
func HasLeftover(v *berthv1.Volume, place Place) bool {
	return slices.ContainsFunc(v.GetState().GetLeftovers(), func(c *berthv1.VolumeCopy) bool { return PlaceOfCopy(c) == place })
}

// CheckChange returns an error if next cannot replace stored, which may be nil, because of other
// objects: its name is taken, or it exceeds a quota or a pool's capacity.
func CheckChange(s State, stored, next *berthv1.Volume) error {
	namespace := next.GetNamespace()
	if s.Namespace(namespace) == nil && !(InstanceOf(next) != nil && tenancy.IsRetired(namespace)) {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", namespace).WithRemedy("create it with berth namespace apply %s", namespace)
	}
	for other := range s.VolumesNamed(namespace, next.GetName()) {
		if stored.GetName() != other.GetName() {
			return problem.New(problem.Exists, "name", "volume %q already exists", next.GetName()).
				WithRemedy("choose another name, or inspect it with %s", inspect.Volume(next.GetName()))
		}
	}
	if stored == nil && next.GetStatus() == berthv1.Volume_ready { // other new records have a random ID
		if err := CheckUnknown(s, next.GetState().GetId()); err != nil {
			return err
		}
	}
	if InstanceOf(next) != nil {
		return checkInstanceChange(s, stored, next)
	}
	if footprint.Size(next) > footprint.Size(stored) {
		s = withoutExcess(s, stored)
	}
	place, mib := PlaceOf(next), requested(stored, next)
	growth := mib
	if copyMiB := next.GetState().GetCopyMib(); s.FeatureLevel() >= JobDiskLevel { // a namespace at its quota must still get its backups
		growth -= copyMiB - min(copyMiB, stored.GetState().GetCopyMib())
	}
	if err := cmp.Or(checkDirectory(s, stored, next), checkShared(s, stored, next), checkQuota(s, namespace, growth)); err != nil {
		return err
	}
	if move := next.GetState().GetMove(); move != nil && stored.GetState().GetMove() == nil {
		place, mib = PlaceOfCopy(move), spaceToMove(next, footprint.Size(next))
	}
	if mib == 0 {
		return nil
	}
	pool, err := UsablePool(s, namespace, place.Pool)
	if err != nil {
		return err
	}
	if place.Pool != PlaceOf(stored).Pool { // a move within a pool does not change the namespace's share
		growth = mib
	}
	return cmp.Or(SpaceOf(s, pool).Check(place.NodeID, mib), checkShare(s, namespace, pool, growth))
}

// CheckUnknown returns an error if a volume's record has this ID.
func CheckUnknown(s State, id string) error {
	for v := range s.VolumesWithID(id) {
		remedy := "if that record names the wrong place, adopt the data under that name and in that namespace"
		if Deleted(v) {
			remedy = "take it out of the recycle bin with berth volume restore"
		}
		return problem.New(problem.Conflict, "adopt", "%s is the ID of volume %s in namespace %s", id, Name(v), v.GetNamespace()).WithRemedy("%s", remedy)
	}
	return nil
}

func checkQuota(s State, namespace string, more uint64) error {
	quota := s.Namespace(namespace).EffectiveQuota().GetStorageMib()
	if more == 0 || quota == 0 {
		return nil
	}
	if used := UsedMiB(s, namespace, ""); used+more > quota {
		return problem.New(problem.Exhausted, "size", "namespace %q uses %d MiB of its storage quota of %d MiB, and needs %d MiB more", namespace, used, quota, more).
			WithRemedy("%sdelete volumes or snapshots and empty the recycle bin, or ask an operator to raise the quota", strandedRemedy(s, namespace))
	}
	return nil
}

// strandedRemedy returns the start of a remedy if a volume on a silent node counts against a quota, or "".
func strandedRemedy(s State, namespace string) string {
	for v := range s.Volumes(namespace) {
		switch node := s.Node(v.GetNodeId()); {
		case v.GetNodeId() == "" || v.GetSpec() == nil || InstanceOf(v) != nil || !node.Silent() || s.VolumeLost(v):
		case node != nil && s.FeatureLevel() >= footprint.AccountingLevel:
			return fmt.Sprintf("volume %s is on node %s, which is %s: if the node is lost, berth node remove %s frees its quota; otherwise ",
				Name(v), node.GetName(), node.GetStatus(), node.GetId())
		default:
			return fmt.Sprintf("volume %s is on the unreachable node %s: if the node is lost, remove it and purge the volume; otherwise ", Name(v), v.GetNodeName())
		}
	}
	return ""
}

// CheckWriters returns an error if next has a new writer that another writer excludes.
func CheckWriters(s State, stored, next *berthv1.Volume) error {
	for _, w := range next.GetState().GetWriters() {
		if WriterOf(stored, w.GetAllocId()) != nil || InstanceOf(next) != nil { // see checkInstanceChange
			continue
		}
		a := s.Alloc(w.GetAllocId())
		grant := a.GetAssignment().Volume(next.GetNamespace(), next.GetName())
		if grant == nil || a.Ended() || Blocker(s, next, Claim{a, grant.GetAccess()}) != nil {
			return problem.New(problem.Conflict, "alloc_id", "allocation %s may not open volume %s now", w.GetAllocId(), next.GetName())
		}
	}
	return nil
}

// Key returns a volume's key in its stored form, or nil.
func Key(v *berthv1.Volume) *berthv1.Ciphertext {
	c := &berthv1.Ciphertext{}
	if sealed := v.GetState().GetSealedKey(); len(sealed) == 0 || proto.Unmarshal(sealed, c) != nil {
		return nil
	}
	return c
}

// Public returns a volume without its key and without the definitions of VMs. It does not modify v.
func Public(v *berthv1.Volume) *berthv1.Volume {
	if v.GetState().GetSealedKey() == nil && v.GetState().GetDeletedVm() == nil && v.GetState().GetOperation().GetVm() == nil && len(VMSnapshotsOn(v)) == 0 {
		return v
	}
	v = proto.CloneOf(v)
	v.State.SealedKey, v.State.DeletedVm = nil, nil
	if s := v.GetState().GetOperation().GetVm().GetSnapshot(); s != nil {
		s.Definition = nil
	}
	for _, s := range VMSnapshotsOn(v) {
		s.Vm.Definition = nil
	}
	return v
}
