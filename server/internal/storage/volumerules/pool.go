package volumerules

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// LocalPool is the pool that every node has on its own disk.
const LocalPool = berthv1.LocalStorage

// Pool is a storage pool.
type Pool struct {
	Name string
	// Spec is nil for storage in the agents' configuration, and for LocalPool unless that has settings.
	Spec *berthv1.StoragePool
}

// PoolNamed returns a pool without checking that it exists.
func PoolNamed(s State, name string) Pool {
	return Pool{name, storagekind.StoragePool.Spec(s.Resource(storagekind.StoragePool.Ref("", name)))}
}

// DefaultPool returns the pool of a namespace's new volumes that name none.
func DefaultPool(s State, namespace string) string {
	var newest *berthv1.Resource
	for r := range s.Resources(storagekind.StoragePool.Name, "") {
		if !r.GetSpec().GetFields()["default"].GetBoolValue() || r.GetCreateRevision() < newest.GetCreateRevision() {
			continue
		}
		if _, err := UsablePool(s, namespace, r.GetName()); err == nil {
			newest = r
		}
	}
	return cmp.Or(newest.GetName(), LocalPool)
}

// UsablePool returns a pool in which a namespace may create volumes.
func UsablePool(s State, namespace, name string) (Pool, error) {
	p, r := PoolNamed(s, name), s.Resource(storagekind.StoragePool.Ref("", name))
	exists := name == LocalPool || r != nil || Reported(s, name)
	switch allowed := p.Spec.GetNamespaces(); {
	case !exists || r.GetDeleteTime() != nil && name != LocalPool:
		return p, problem.New(problem.NotFound, "pool", "storage pool %.80q does not exist", name).WithRemedy("list the pools with berth volume pools")
	case len(allowed) > 0 && !slices.Contains(allowed, namespace) && !s.Namespace(namespace).GetScratch():
		return p, problem.New(problem.Denied, "pool", "namespace %q may not use storage pool %q", namespace, name).
			WithRemedy("use another pool, or ask an operator to add the namespace to the pool")
	}
	return p, nil
}

// Reported reports whether any node, in any status, has a report on a pool.
func Reported(s State, pool string) bool {
	for range s.NodesReportingPool(pool, "") {
		return true
	}
	return false
}

// Local reports whether each node has its own instance of the pool.
func (p Pool) Local() bool { return p.Name == LocalPool || p.Spec.GetLocal() != nil }

// NodePool returns a node's report on a pool, or nil.
func NodePool(n *berthv1.Node, pool string) *berthv1.NodePool {
	for _, p := range n.GetStoragePools() {
		if p.GetName() == pool {
			return p
		}
	}
	return nil
}

// Serves reports whether a node, which may be nil, can perform an order in the pool now.
func (p Pool) Serves(n *berthv1.Node) bool {
	return n != nil && n.GetStatus() == berthv1.Node_ready && scheduler.PoolRefuses(n, p.Name) == ""
}

// Place is a pool, and for a local pool also a node.
type Place struct{ Pool, NodeID string }

// PlaceOf returns where a volume's data is.
func PlaceOf(v *berthv1.Volume) Place { return Place{v.GetState().GetPool(), v.GetNodeId()} }

// PlaceOfCopy returns where a copy is.
func PlaceOfCopy(c *berthv1.VolumeCopy) Place { return Place{c.GetPool(), c.GetNodeId()} }

// Places iterates over the places of a volume's data and of its copies.
func Places(v *berthv1.Volume) iter.Seq[Place] {
	return func(yield func(Place) bool) {
		for place := range footprint.ByPlace(v) {
			if !yield(Place(place)) {
				return
			}
		}
	}
}

// Space computes the free capacity of a pool.
type Space struct {
	Pool
	// Granted returns the disk space of a node's allocations, which share the disk with LocalPool.
	Granted func(nodeID string) uint64

	s State
}

// SpaceOf returns the space in a pool.
func SpaceOf(s State, p Pool) *Space {
	return &Space{Pool: p, s: s, Granted: func(nodeID string) (sum uint64) {
		for row := range s.AllocRowsByNode(nodeID) {
			if row.HoldsGrant() {
				sum += row.Assignment().GetDiskMib()
			}
		}
		return sum
	}}
}

// Capacity returns the size of a pool, or 0 if no node has reported it. nodeID is empty for a shared pool.
func (p Pool) Capacity(s State, nodeID string) uint64 {
	switch {
	case p.Name == LocalPool:
		return s.Node(nodeID).GetHardware().GetDiskMib()
	case p.Local():
		return NodePool(s.Node(nodeID), p.Name).GetCapacityMib()
	}
	for n := range s.NodesWithStoragePool(p.Name) {
		return NodePool(n, p.Name).GetCapacityMib()
	}
	return 0
}

// Overcommit returns the total size that volumes may have, as a percentage of the capacity.
func (p Pool) Overcommit() uint32 { return cmp.Or(p.Spec.GetOvercommitPercent(), 100) }

// Free returns the size of the largest volume that fits. nodeID is empty for a shared pool.
func (x *Space) Free(nodeID string) uint64 {
	capacity, taken := x.Capacity(x.s, nodeID), x.s.ProvisionedMiB(x.Name, nodeID)
	if x.Name == LocalPool {
		capacity -= min(capacity, x.Granted(nodeID)+RetainedOn(x.s.Node(nodeID)))
	} else if capacity == 0 {
		return math.MaxUint64
	}
	limit := min(capacity, 1<<48) * uint64(x.Overcommit()) / 100
	return limit - min(limit, taken)
}

// Check returns an error unless the pool has space for more. nodeID is empty for a shared pool.
func (x *Space) Check(nodeID string, mib uint64) error {
	free, where := x.Free(nodeID), ""
	if mib <= free {
		return nil
	}
	if nodeID != "" {
		where = " on node " + x.s.Node(nodeID).GetName()
	}
	return problem.New(problem.Exhausted, "size", "storage pool %s%s has %d MiB left, and the volume needs %d MiB", x.Name, where, free, mib).
		WithRemedy("use a smaller size or another pool, or delete volumes or snapshots; deleted volumes count until they leave the recycle bin")
}

// CheckResource returns an error if a change would take a pool or a backup target away from its volumes.
func CheckResource(s State, change *berthv1.ResourceChanged) error {
	ref, set := change.GetRef(), change.GetSet()
	if ref.GetKind() == storagekind.BackupTarget.Name && change.GetDelete() {
		for v := range Live(s, "") {
			if v.GetSpec().GetBackup().GetTarget() == ref.GetName() {
				return problem.New(problem.Conflict, "name", "backup_target %q is used by volume %s/%s", ref.GetName(), v.GetNamespace(), v.GetName()).
					WithRemedy("change the volume's backup settings first")
			}
		}
	}
	if ref.GetKind() == storagekind.Ceph.Name && change.GetDelete() && storagekind.CephStatus(s.Resource(ref)).GetHoldsData() {
		return problem.New(problem.Conflict, "name", "ceph %q holds data, or has not yet confirmed that it is empty", ref.GetName()).
			WithRemedy("delete its volumes and its storage pool, and try again; berth volume pools lists data that has no volume")
	}
	if ref.GetKind() != storagekind.StoragePool.Name || set == nil && !change.GetDelete() {
		return nil
	}
	var next *berthv1.StoragePool
	if set != nil {
		next = storagekind.StoragePool.Spec(&berthv1.Resource{Spec: set.GetSpec()})
	}
	if ref.GetName() == LocalPool {
		return checkLocalSettings(s, next)
	}
	action := "deleted"
	if set != nil {
		if storagekind.PoolType(next) == "" {
			return storagekind.ErrPoolBlocks(0)
		}
		if _, err := scheduler.FailedConstraint(nil, next.GetConstraints()); err != nil {
			return err
		}
		if action = "pointed at other storage"; sameStorage(PoolNamed(s, ref.GetName()).Spec, next) {
			return nil
		}
	}
	for v := range s.Volumes("") {
		for place := range Places(v) {
			if place.Pool == ref.GetName() {
				return problem.New(problem.Conflict, "name", "storage_pool %q holds volume %s/%s, and cannot be %s", ref.GetName(), v.GetNamespace(), Name(v), action).
					WithRemedy("move or delete its volumes, and remove them from the recycle bin")
			}
		}
	}
	return nil
}

// sameStorage reports whether a new spec still reaches the data of the old one, which may be nil.
// Ceph monitors can be replaced, but not all at once.
func sameStorage(old, next *berthv1.StoragePool) bool {
	switch {
	case old.GetRbd().GetCeph() != "":
		return old.GetRbd().GetCeph() == next.GetRbd().GetCeph()
	case old.GetRbd() != nil:
		kept := func(monitor string) bool { return slices.Contains(next.GetRbd().GetMonitors(), monitor) }
		return old.GetRbd().GetPool() == next.GetRbd().GetPool() && slices.ContainsFunc(old.GetRbd().GetMonitors(), kept)
	case old.GetFilesystem() != nil:
		return old.GetFilesystem().GetType() == next.GetFilesystem().GetType() && old.GetFilesystem().GetSource() == next.GetFilesystem().GetSource()
	case old.GetLun() != nil:
		return !slices.ContainsFunc(old.GetLun().GetWwids(), func(wwid string) bool { return !slices.Contains(next.GetLun().GetWwids(), wwid) })
	case old.GetLvm() != nil:
		return storagekind.NormalWWID(old.GetLvm().GetWwid()) == storagekind.NormalWWID(next.GetLvm().GetWwid())
	case old.GetCsi() != nil:
		return old.GetCsi().GetPlugin() == next.GetCsi().GetPlugin()
	}
	return old != nil && proto.Equal(old.GetLocal(), next.GetLocal())
}
