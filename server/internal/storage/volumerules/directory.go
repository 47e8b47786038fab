package volumerules

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// A directory is a volume in LocalPool without a size (docs/develop/design/storage.md). It reserves no space on its node, and
// counts against quotas with its measured usage.
// A move keeps its owners, modes, links, ACLs and user.* attributes. Moves and backups need an agent that runs as root on Linux 5.10.

// DirectoryLevel is the feature level from which directories are volumes in a pool.
const DirectoryLevel = 5

// IsDirectory reports whether a volume, which may be nil, is a directory in a pool.
func IsDirectory(v *berthv1.Volume) bool { return v.GetState().GetDirectory() }

// HasDirectories reports whether a node's agent has the backend for directories.
func HasDirectories(n *berthv1.Node) bool { return n.AgentFeatureLevel() >= DirectoryLevel }

// OldAgent returns a node that has a pool, and an agent below a feature level, or nil. The empty name selects any pool.
func OldAgent(s State, pool string, level uint32) *berthv1.Node {
	for n := range s.StorageNodesByLevel() {
		if n.AgentFeatureLevel() >= level {
			break
		}
		if pool == "" || NodePool(n, pool) != nil {
			return n
		}
	}
	return nil
}

// spaceToMove returns the space that a volume with a size needs in another place. It is never 0.
func spaceToMove(v *berthv1.Volume, sizeMiB uint64) uint64 {
	return max(sizeMiB+footprint.Snapshots(v)+v.GetState().GetChargedMib(), 1)
}

// ClaimsInPool reports whether a grant, which may be nil, is a claim on the volume in a pool that has its name.
// The grant of an allocation that ran while its directory was adopted names no pool.
func ClaimsInPool(grant *berthv1.VolumeGrant, v *berthv1.Volume) bool {
	return grant.GetPool() != "" || grant != nil && IsDirectory(v)
}

// CheckDirectorySpec refuses the settings that need a size.
func CheckDirectorySpec(spec *berthv1.VolumeSpec) error {
	for _, setting := range []struct {
		what string
		set  bool
	}{
		{"be in the pool " + spec.GetPool(), spec.GetPool() != "" && spec.GetPool() != LocalPool},
		{"be a disk", spec.GetContent() == Disk},
		{"be shared", spec.GetShared()},
		{"be thick", spec.GetThick()},
		{"be encrypted", spec.GetEncrypted()},
		{"have I/O limits", spec.GetIops()+spec.GetBandwidthMib() > 0},
		{"have snapshots", spec.GetSnapshot() != nil},
	} {
		if setting.set {
			return problem.New(problem.Invalid, "size", "a volume needs a size to %s", setting.what).WithRemedy("create it with a size, such as 10GiB")
		}
	}
	return nil
}

// NeedsSize returns the error for something that a directory cannot do, which is given as a predicate.
func NeedsSize(v *berthv1.Volume, what string) *problem.Error {
	return problem.New(problem.Unsupported, "name", "volume %s is a directory, and cannot %s", Name(v), what).
		WithRemedy("back it up, and restore the backup into a volume with a size")
}

// checkDirectory returns an error if next is a directory that cannot replace stored, which may be nil.
func checkDirectory(s State, stored, next *berthv1.Volume) error {
	switch {
	case !IsDirectory(next):
		return nil
	case s.FeatureLevel() < DirectoryLevel:
		return problem.New(problem.Unsupported, "size", "creating a volume without a size needs feature level %d", DirectoryLevel).WithRemedy("upgrade all servers, or give a size")
	case next.GetSpec().GetSizeMib() > 0:
		return NeedsSize(next, "have a size")
	}
	if !proto.Equal(next.GetSpec(), stored.GetSpec()) {
		if err := CheckDirectorySpec(next.GetSpec()); err != nil {
			return err
		}
	}
	destination := next.GetState().GetMove().GetNodeId()
	if stored == nil {
		destination = next.GetNodeId()
	}
	if n := s.Node(destination); n != nil && !HasDirectories(n) && stored.GetState().GetMove() == nil {
		return problem.New(problem.Unsupported, "node", "the agent of node %s is too old to take the directory %s", n.GetName(), Name(next)).
			WithRemedy("upgrade the agent, or select another node")
	}
	if stored != nil || next.GetStatus() != berthv1.Volume_creating {
		return nil
	}
	if _, err := UsablePool(s, next.GetNamespace(), LocalPool); err != nil {
		return err
	}
	return CheckDirectoryContent(s, next.GetNamespace(), 0)
}

// CheckDirectoryContent returns an error unless the quota has space for a new directory with some initial content.
func CheckDirectoryContent(s State, namespace string, mib uint64) error {
	return checkQuota(s, namespace, max(mib, 1))
}

// AdoptDirectory returns the record in LocalPool that replaces a directory of an earlier release. claims are
// those on the directory.
func AdoptDirectory(old *berthv1.Volume, id string, claims []*berthv1.VolumeClaim) *berthv1.Volume {
	spec := &berthv1.VolumeSpec{Pool: LocalPool, Owner: old.GetOwner(), Mode: old.GetMode()}
	v := New(old.GetNamespace(), old.GetName(), id, spec, &berthv1.Node{Id: old.GetNodeId(), Name: old.GetNodeName()})
	v.Status, v.State.Directory = berthv1.Volume_ready, true
	Exempt(v)
	for _, c := range claims {
		v.State.ClaimNodes = []string{old.GetNodeId()}
		v.State.Writers = append(v.State.Writers, &berthv1.VolumeWriter{NodeId: old.GetNodeId(), AllocId: c.GetAllocId(), ReadOnly: c.GetAccess() == berthv1.AccessReadOnly})
	}
	return v
}

// NotAdopted returns the error for a change of a directory that is not in a pool yet.
func NotAdopted(s State, v *berthv1.Volume) *problem.Error {
	remedy := "see berth health"
	switch node := s.Node(v.GetNodeId()); {
	case s.FeatureLevel() < DirectoryLevel:
		remedy = "upgrade all servers, and then the agent of node " + v.GetNodeName()
	case !HasDirectories(node):
		remedy = "upgrade the agent of node " + v.GetNodeName()
	case node.Silent():
		remedy = "start the agent of node " + v.GetNodeName()
	}
	return problem.New(problem.Unsupported, "name", "the directory %q is from an earlier release, and cannot be changed until it has joined the pool %s", v.GetName(), LocalPool).
		WithRemedy("%s", remedy)
}
