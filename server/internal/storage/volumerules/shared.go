package volumerules

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// A shared volume is a directory of a network filesystem (docs/develop/design/storage.md). Its claims may be on any nodes,
// and it has no fence.

// SharedLevel is the feature level that introduced shared volumes.
const SharedLevel = 4

// OversizeLevel is the feature level from which a shared volume is read-only while it exceeds its size.
const OversizeLevel = 5

// EnforcesSize reports whether a node's agent can make a shared volume read-only, and delete its files.
func EnforcesSize(n *berthv1.Node) bool { return n.AgentFeatureLevel() >= OversizeLevel }

// OldWriters returns a clause that names the nodes that can still write to an oversized volume, or "".
func OldWriters(s State, v *berthv1.Volume) string {
	var names []string
	for _, w := range v.GetState().GetWriters() {
		if n := s.Node(w.GetNodeId()); n != nil && !w.GetReadOnly() && !EnforcesSize(n) {
			names = append(names, n.GetName())
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return "; running tasks can still write on nodes whose agents are not upgraded: " + strings.Join(slices.Compact(names), ", ")
}

// excludesOn is Excludes for any volume. On a shared volume, only the access modes matter.
func (c Claim) excludesOn(v *berthv1.Volume, other Claim) bool {
	if !v.GetSpec().GetShared() {
		return c.Excludes(other)
	}
	writers := c.Access != berthv1.AccessReadOnly && other.Access != berthv1.AccessReadOnly
	return writers && (c.Access != berthv1.AccessShared || other.Access != berthv1.AccessShared)
}

// NoFence returns the clause that explains why the writer of a volume cannot be cut off.
func NoFence(v *berthv1.Volume) string {
	if v.GetSpec().GetShared() {
		return "a shared volume has no fence"
	}
	return "storage pool " + v.GetState().GetPool() + " has no fence"
}

// checkShared returns an error if next is a shared volume whose new settings the cluster or the pool cannot provide.
func checkShared(s State, stored, next *berthv1.Volume) error {
	spec := next.GetSpec()
	if !spec.GetShared() || proto.Equal(spec, stored.GetSpec()) {
		return nil
	}
	if err := storagekind.CheckVolumeSpec(spec); err != nil {
		return err
	}
	switch pool := PoolNamed(s, spec.GetPool()); {
	case s.FeatureLevel() < SharedLevel:
		return problem.New(problem.Unsupported, "shared", "shared volumes need feature level %d", SharedLevel).WithRemedy("upgrade all servers")
	case stored != nil && pool.Name != stored.GetState().GetPool():
		return problem.New(problem.Unsupported, "pool", "the shared volume %s cannot move to another pool", Name(next)).WithRemedy("restore a backup of it there")
	case pool.Local() || pool.Spec != nil && pool.Spec.GetFilesystem() == nil && pool.Spec.GetCsi() == nil && pool.Spec.GetRbd().GetCeph() == "":
		return problem.New(problem.Invalid, "pool", "storage pool %s cannot hold shared volumes", pool.Name).
			WithRemedy("choose a pool of the type filesystem or csi, or that of berth storage enable; see berth volume pools")
	}
	return nil
}

// SizeWarning returns VolumeState.size_warning for a volume with this usage.
func SizeWarning(s State, v *berthv1.Volume, usedMiB uint64) string {
	switch {
	case storagekind.Oversize(v) && IsDirectory(v):
		return "the volume " + storagekind.OversizeReason(v)
	case storagekind.Oversize(v):
		return fmt.Sprintf("the volume holds %d MiB in a size of %d MiB, and %s", v.GetState().GetOversizeMib(), footprint.Size(v), storagekind.OversizeReason(v)) + OldWriters(s, v)
	case v.GetSpec().GetShared() && usedMiB > footprint.Size(v):
		return fmt.Sprintf("the volume holds %d MiB, which exceeds its size of %d MiB; delete files, or grow it", usedMiB, footprint.Size(v))
	}
	return ""
}

// withoutExcess returns the state in which to check the growth of a volume. The new size replaces the usage that
// exceeded the old one, and must fit the quota as if that had not been written.
func withoutExcess(s State, stored *berthv1.Volume) State {
	if stored.GetState().GetOversizeMib() == 0 {
		return s
	}
	within := proto.CloneOf(stored)
	within.State.OversizeMib = 0
	return After(s, []*berthv1.Volume{within})
}
