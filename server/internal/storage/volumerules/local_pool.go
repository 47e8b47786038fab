package volumerules

import (
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// LocalPool exists without a resource. A storage_pool of that name holds only its settings, and has no backend block.

// localSettingsLevel is the feature level from which LocalPool can have a resource.
const localSettingsLevel = 5

// ReservedMiB returns Node.volume_mib: the part of a node's disk that its volumes in LocalPool take from allocations.
func ReservedMiB(s State, nodeID string) uint64 {
	return PoolNamed(s, LocalPool).Reserved(s.ProvisionedMiB(LocalPool, nodeID))
}

// Reserved returns the disk space behind volumes of a total size.
func (p Pool) Reserved(provisioned uint64) uint64 {
	percent := uint64(max(p.Overcommit(), 100))
	return (provisioned*100 + percent - 1) / percent
}

// checkLocalSettings returns an error unless spec can be the resource of LocalPool. It is nil for a deletion.
func checkLocalSettings(s State, spec *berthv1.StoragePool) error {
	switch {
	case s.FeatureLevel() < localSettingsLevel:
		return problem.New(problem.Unsupported, "name", "configuring the pool %q needs feature level %d", LocalPool, localSettingsLevel).WithRemedy("upgrade all servers")
	case storagekind.PoolType(spec) != "" || len(spec.GetConstraints()) > 0:
		return problem.New(problem.Invalid, "name", "the pool %q is built in, and is in the data directory of every node", LocalPool).
			WithRemedy("set only overcommit_percent, namespaces and default, or choose another name")
	}
	next := Pool{LocalPool, spec}
	for n := range s.Nodes("") {
		// Volumes that reserve the whole disk would keep every allocation from starting on the node.
		mib := next.Reserved(s.ProvisionedMiB(LocalPool, n.GetId()))
		if mib > n.GetVolumeMib() && mib+SpaceOf(s, next).Granted(n.GetId()) > n.GetHardware().GetDiskMib() {
			return problem.New(problem.Conflict, "overcommit_percent", "the volumes on node %s do not fit with an overcommit_percent of %d", n.GetName(), next.Overcommit()).
				WithRemedy("move or delete volumes first; see berth volume pools")
		}
	}
	return nil
}
