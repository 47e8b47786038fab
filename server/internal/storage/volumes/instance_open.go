package volumes

import (
	"cmp"
	"context"
	"net/url"
	"path"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// sharedRoot holds the directories of instances on a shared storage, by the IDs of their volumes. No namespace can
// have this name.
const sharedRoot = ".instances"

// OpenInstanceVolume passes an instance's volume to an allocation, once it is on the allocation's node. An error of
// the kind Unavailable explains what the allocation waits for. It runs on the leader.
func (m *Manager) OpenInstanceVolume(ctx context.Context, q *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	view := m.cfg.Store.View()
	if view.FeatureLevel() < volumerules.DirectoryLevel {
		return nil, problem.New(problem.Unavailable, "", "an upgraded agent starts an instance with disks only at feature level %d", volumerules.DirectoryLevel).
			WithRemedy("upgrade all servers")
	}
	try := func() (*berthv1.OpenInstanceVolumeResponse, error) {
		resp, err := m.tryOpenInstance(ctx, q)
		if problem.IsStale(err) {
			err = errBusy("its volume is being changed")
		}
		return resp, err
	}
	if resp, err := try(); !problem.Is(err, problem.Unavailable) {
		return resp, err
	}
	view = m.cfg.Store.View() // the first attempt may have created the volume
	a := view.Alloc(q.GetAllocId())
	name := cmp.Or(lineage.Locate(view, a, time.Now()).Volume.GetName(), volumerules.InstanceName(a.GetJob(), a.GetGroup(), a.GetIndex()))
	return retryOnChange(ctx, m.cfg.Store, state.Topic{Table: state.TableVolumes, Key: state.JobKey(a.GetNamespace(), name)}, try)
}

// errBusy returns the error for a wait that ends without anyone's help.
func errBusy(format string, args ...any) error {
	return problem.New(problem.Unavailable, "busy", format, args...)
}

func (m *Manager) tryOpenInstance(ctx context.Context, q *berthv1.OpenInstanceVolumeRequest) (_ *berthv1.OpenInstanceVolumeResponse, err error) {
	view := m.cfg.Store.View()
	a := view.Alloc(q.GetAllocId())
	if a == nil || a.GetNodeId() != q.GetNodeId() || !a.Wanted() || a.Terminal() ||
		!view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).HasInstanceVolume(a.GetGroup()) {
		return nil, problem.New(problem.Denied, "alloc_id", "no allocation %.40s with persistent disks is to run on this node", q.GetAllocId())
	}
	source := lineage.Locate(view, a, time.Now())
	if source.Err != nil {
		return nil, source.Err
	}
	if source.Volume == nil {
		if err := m.createForInstance(ctx, view, a, source); err != nil {
			return nil, err
		}
		return nil, errBusy("its volume is being created")
	}
	resp := &berthv1.OpenInstanceVolumeResponse{Volume: proto.CloneOf(source.Volume)}
	var waiting error
	if lineage.Receives(view, a) && volumerules.InstanceOf(resp.GetVolume()).GetAllocId() != a.GetId() {
		resp.Receives, waiting = true, admitIncoming(view, resp.GetVolume(), a)
	} else if waiting = admitOwner(view, resp.GetVolume(), a); waiting == nil {
		if err := addSharedDirectories(view, resp.GetVolume(), a, source.Earlier); err != nil {
			return nil, err
		}
	}
	var also []*berthv1.PoolVolumeChanged
	if own := lineage.OwnedBy(lineage.VolumesOfInstance(view, a), a.GetId()); waiting == nil && own != nil && own != source.Volume {
		also = append(also, release(own, "its data is missing, and a node has reported newer data"))
	}
	if err := m.replace(ctx, source.Volume, resp.GetVolume(), also...); err != nil {
		return nil, err
	}
	if waiting == nil && !a.GetIncoming() && !a.GetCanary() && !volumerules.GroupOf(view, a).Leased() {
		resp.Disks, waiting = m.gatherDisks(ctx, view, a, q.GetEmptiedIds())
	}
	if waiting != nil {
		return nil, waiting
	}
	return resp, nil
}

// replace commits the next version of a record, unless it is the same. stored is nil for a new record.
func (m *Manager) replace(ctx context.Context, stored, next *berthv1.Volume, also ...*berthv1.PoolVolumeChanged) error {
	if proto.Equal(stored, next) && len(also) == 0 {
		return nil
	}
	return m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: next, CheckRevision: stored.GetModifyRevision(), Also: also})
}

// newInstanceVolume returns the record of a directory that a node has yet to create. Without a node, the instance
// must have a directory on shared storage.
func newInstanceVolume(namespace, id string, i *berthv1.InstanceVolume, node *berthv1.Node) *berthv1.Volume {
	spec := &berthv1.VolumeSpec{Pool: volumerules.LocalPool}
	if node == nil {
		spec.Pool = i.GetShared()[0].GetStorage()
	}
	v := volumerules.New(namespace, "", id, spec, node)
	if v.State.Directory, v.State.Instance = true, i; node == nil {
		v.Status = berthv1.Volume_ready
	}
	return v
}

// createForInstance records an empty volume for an allocation. Directories on shared storage are never given up,
// because no node takes them along when it fails.
func (m *Manager) createForInstance(ctx context.Context, view *state.View, a *berthv1.Alloc, source lineage.Source) error {
	old := source.Abandoned
	id := uuid.NewSHA1(uuid.Nil, []byte(a.GetId()+old.GetState().GetId())).String() // the same for concurrent calls
	v := &berthv1.Volume{State: &berthv1.VolumeState{Id: id, Instance: &berthv1.InstanceVolume{}}}
	if volumerules.Doomed(old) {
		source.Earlier = nil
	} else {
		v.State.Instance.Shared = proto.CloneOf(volumerules.InstanceOf(old)).GetShared()
	}
	lineage.SetOwner(view, v, a)
	if err := addSharedDirectories(view, v, a, source.Earlier); err != nil {
		return err
	}
	node := view.Node(a.GetNodeId())
	if volumerules.GroupOf(view, a).Leased() {
		node = nil
	}
	v = newInstanceVolume(a.GetNamespace(), id, v.GetState().GetInstance(), node)
	v.State.Instance.EmptyReason = source.EmptyReason
	volumerules.NameInstanceVolume(view, v)
	if old == nil {
		return m.replace(ctx, nil, v)
	}
	abandon := &berthv1.PoolVolumeChanged{Volume: proto.CloneOf(old), CheckRevision: old.GetModifyRevision()}
	if volumerules.Owner(view, old).GetId() == a.GetId() {
		abandon = release(old, "its allocation started with empty disks")
		removeWriter(abandon.GetVolume(), a.GetId()) // it never got the data
	}
	if old.GetState().GetMove().GetAllocId() == a.GetId() {
		cancelMove(abandon.GetVolume(), "")
	}
	return m.replace(ctx, nil, v, abandon)
}

// release returns the change that takes a volume from its owner.
func release(v *berthv1.Volume, reason string) *berthv1.PoolVolumeChanged {
	next := proto.CloneOf(v)
	next.State.Instance.Released, next.State.Instance.Reason = true, reason
	return &berthv1.PoolVolumeChanged{Volume: next, CheckRevision: v.GetModifyRevision()}
}

// addSharedDirectories records a directory for each VM on shared storage, unless it has one. earlier is the last allocation
// to have run, or nil. If it had the VM without a record, it used the path that earlier releases chose.
func addSharedDirectories(view *state.View, v *berthv1.Volume, a, earlier *berthv1.Alloc) error {
	i := volumerules.InstanceOf(v)
	recorded := volumerules.InstanceOf(lineage.OwnedBy(lineage.VolumesOfInstance(view, a), earlier.GetId())).GetShared()
	for _, t := range volumerules.GroupOf(view, a).GetTasks() {
		d := &berthv1.SharedDirectory{Storage: t.SharedStorage(), Task: t.GetName()}
		switch known := slices.IndexFunc(recorded, d.SameVM); {
		case d.GetStorage() == "" || slices.ContainsFunc(i.GetShared(), d.SameVM):
			continue
		case known >= 0:
			d = proto.CloneOf(recorded[known])
		case earlier != nil && volumerules.GroupOf(view, earlier).TaskNamed(t.GetName()).SharedStorage() == d.GetStorage():
			scope := tenancy.Scope(a.GetNamespace(), view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).GetNamespaceId())
			d.Path, d.Holder = persist.Place(scope, a.GetJob(), a.GetGroup(), a.GetIndex(), t.GetName()), a.GetId()
		default:
			if err := checkAgentsOf(view, d.GetStorage()); err != nil {
				return err
			}
			d.Path = sharedPath(v.GetState().GetId(), t.GetName())
		}
		i.Shared = append(i.Shared, d)
	}
	return nil
}

// sharedPath returns the path of a task's new directory on a shared storage.
func sharedPath(volumeID, task string) string {
	return path.Join(sharedRoot, volumeID, url.PathEscape(task)+"-machine")
}

// checkAgentsOf returns an error if a node with a shared storage has an agent of feature level 4. After a failover, that
// agent would look for a new directory under the job's name, and start the VM with empty disks.
func checkAgentsOf(view *state.View, name string) error {
	if n := volumerules.OldAgent(view, name, volumerules.DirectoryLevel); n != nil {
		return problem.New(problem.Unavailable, "", "a new VM on storage %s needs upgraded agents on all nodes with that storage", name).
			WithRemedy("upgrade the agent of node %s, which restarts no workload", n.GetName())
	}
	return nil
}

// admitOwner makes an allocation the owner and writer of v. If it must wait, v may have the change that it waits for.
func admitOwner(view *state.View, v *berthv1.Volume, a *berthv1.Alloc) error {
	x := v.GetState()
	lineage.DropWriters(view, v)
	if volumerules.GroupOf(view, a).Leased() {
		lineage.SetOwner(view, v, a)
		volumerules.Revive(view, v)
		return nil
	}
	if volumerules.OnlyShared(v) { // the group has gained a local disk
		v.NodeId, v.NodeName, v.Status = a.GetNodeId(), a.GetNodeName(), berthv1.Volume_creating
		v.Spec.Pool, x.Pool, v.Spec.Restore = volumerules.LocalPool, volumerules.LocalPool, ""
	}
	if v.GetStatus() != berthv1.Volume_ready {
		return waitingFor(v, "is being created")
	}
	for _, w := range x.GetWriters() {
		if w.GetAllocId() != a.GetId() && volumerules.WriterOf(v, a.GetId()) == nil {
			return errBusy("allocation %s has not stopped yet", w.GetAllocId())
		}
	}
	if err := bringTo(v, a.GetNodeId(), a.GetId()); err != nil {
		return err
	}
	if volumerules.LiftRestriction(view, v); storagekind.Oversize(v) && volumerules.GroupOf(view, a).HasStickyFiles() {
		return errRestricted(v)
	}
	x.OversizeMib = 0 // VMs write only to their disks
	lineage.SetOwner(view, v, a)
	if volumerules.Revive(view, v); volumerules.WriterOf(v, a.GetId()) == nil {
		x.Writers = append(x.Writers, &berthv1.VolumeWriter{NodeId: a.GetNodeId(), AllocId: a.GetId()})
	}
	return nil
}

func errRestricted(v *berthv1.Volume) *problem.Error {
	return problem.New(problem.Unavailable, "", "volume %s %s", volumerules.Name(v), storagekind.OversizeReason(v))
}

// bringTo returns nil if an unused volume is on a node. Otherwise it starts the move, for an allocation if that is set.
func bringTo(v *berthv1.Volume, nodeID, allocID string) error {
	switch x := v.GetState(); {
	case x.GetMove() == nil && v.GetNodeId() == nodeID:
		return nil
	case x.GetMove() != nil:
	case volumerules.HasLeftover(v, volumerules.Place{Pool: volumerules.LocalPool, NodeID: nodeID}):
		return waitingFor(v, "has an old copy on this node, which is being destroyed")
	default:
		x.Move = &berthv1.VolumeCopy{Method: berthv1.VolumeCopy_offline, Pool: volumerules.LocalPool, NodeId: nodeID, AllocId: allocID}
	}
	return waitingFor(v, "is being copied from node "+v.GetNodeName())
}

// waitingFor describes a change of a volume as a wait, or as a failure if it has failed.
func waitingFor(v *berthv1.Volume, predicate string) error {
	if v.GetStatusReason() != "" {
		return problem.New(problem.Unavailable, "", "volume %s %s: %s", volumerules.Name(v), predicate, v.GetStatusReason())
	}
	return errBusy("volume %s %s", volumerules.Name(v), predicate)
}

// admitIncoming lets the target of a live migration fill a copy of the volume that its predecessor has open.
func admitIncoming(view *state.View, v *berthv1.Volume, a *berthv1.Alloc) error {
	x, i, local := v.GetState(), volumerules.InstanceOf(v), !volumerules.GroupOf(view, a).Leased()
	switch {
	case i.GetIncomingAllocId() == a.GetId():
		return nil
	case i.GetAllocId() != a.GetPreviousAlloc() || local && volumerules.WriterOf(v, a.GetPreviousAlloc()) == nil:
		return problem.New(problem.Unavailable, "", "the VM's disks are being replaced")
	case i.GetIncomingAllocId() != "" || x.GetMove() != nil || local && len(x.GetWriters()) > 1:
		return waitingFor(v, "has another unfinished migration")
	case local && volumerules.HasLeftover(v, volumerules.Place{Pool: volumerules.LocalPool, NodeID: a.GetNodeId()}):
		return waitingFor(v, "has an old copy on this node, which is being destroyed")
	}
	if i.IncomingAllocId = a.GetId(); local {
		x.Move = &berthv1.VolumeCopy{Method: berthv1.VolumeCopy_migration, Pool: volumerules.LocalPool, NodeId: a.GetNodeId(), AllocId: a.GetId()}
		x.Writers = append(x.Writers, &berthv1.VolumeWriter{NodeId: a.GetNodeId(), AllocId: a.GetId()})
	}
	return nil
}

// gatherDisks returns the single disks that an allocation may take from the recycle bin, once those that are being
// restored are on its node. It destroys the volumes that the allocation has emptied.
func (m *Manager) gatherDisks(ctx context.Context, view *state.View, a *berthv1.Alloc, emptied []string) (disks []*berthv1.Volume, waiting error) {
	for _, v := range lineage.VolumesOfInstance(view, a) {
		next, here := proto.CloneOf(v), v.GetNodeId() == a.GetNodeId() && v.GetState().GetMove() == nil
		switch i := volumerules.InstanceOf(next); {
		case i.GetDisk() == nil || volumerules.Doomed(v):
		case here && slices.Contains(emptied, v.GetState().GetId()):
			i.Discarded = true
			volumerules.Recycle(next, time.Now(), time.Now())
		case here:
			disks = append(disks, v)
		case !i.GetDisk().GetRestoring():
		case view.Node(v.GetNodeId()) == nil || v.GetState().GetMissing():
			lineage.CancelRestore(next, time.Now())
		case view.Node(v.GetNodeId()).Silent():
			waiting = problem.New(problem.Unavailable, "", "the restored disk %q is on node %s, which is down", i.GetDisk().GetName(), v.GetNodeName()).
				WithRemedy("bring the node back, or remove it")
		default:
			waiting = bringTo(next, a.GetNodeId(), a.GetId())
		}
		if err := m.replace(ctx, v, next); err != nil {
			return nil, err
		}
	}
	return disks, waiting
}
