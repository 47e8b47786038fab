// Package drain decides when the system jobs of a draining node stop, and when its drain is
// complete. Package reconcile decides which allocations move.
package drain

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Job identifies a job.
type Job struct{ Namespace, Name string }

// Tracker follows the incomplete drains. It is not safe for concurrent use.
type Tracker struct {
	nodes   map[string]bool // by ID; true if the node must be checked again
	awaited map[Job]bool    // the jobs whose disks or volumes a drain waits for
	blocked func(Job) bool
}

// NewTracker returns an empty Tracker. blocked reports whether a job waits for capacity and has no
// plan in flight.
func NewTracker(blocked func(Job) bool) *Tracker {
	return &Tracker{nodes: map[string]bool{}, awaited: map[Job]bool{}, blocked: blocked}
}

// NodeChanged adds or removes a node according to its drain. n is nil if the node was removed.
func (t *Tracker) NodeChanged(id string, n *berthv1.Node) {
	if n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil {
		t.nodes[id] = true
	} else {
		delete(t.nodes, id)
	}
}

// Recheck marks a node for the next Check, if the node is draining.
func (t *Tracker) Recheck(node string) {
	if _, draining := t.nodes[node]; draining {
		t.nodes[node] = true
	}
}

// JobChanged marks all drains for the next Check if any of them waits for the job.
func (t *Tracker) JobChanged(j Job) {
	if t.awaited[j] {
		delete(t.awaited, j)
		for node := range t.nodes {
			t.nodes[node] = true
		}
	}
}

// Check checks the marked nodes. It returns the system jobs of the nodes that run nothing else, and
// the commands that complete the drains of the empty nodes.
func (t *Tracker) Check(view *state.View, now time.Time) (evaluate []Job, complete []*berthv1.NodesChanged) {
	for _, id := range slices.Sorted(maps.Keys(t.nodes)) {
		if !t.nodes[id] {
			continue
		}
		t.nodes[id] = false
		node := view.Node(id)
		switch occupied, system := Occupants(view, id); {
		case occupied:
		case len(system) > 0 && !node.GetDrain().GetIgnoreSystem():
			evaluate = append(evaluate, system...)
		case !t.awaitsDisks(view, node) && !t.awaitsVolumes(view, node, now):
			done := proto.CloneOf(node.GetDrain())
			done.DoneTime = timestamppb.New(now)
			complete = append(complete, &berthv1.NodesChanged{NodeIds: []string{id}, Drain: done})
		}
	}
	return evaluate, complete
}

// Occupants reports whether a node has a live allocation outside system jobs. If not, it returns the
// system jobs that have one.
func Occupants(view *state.View, node string) (occupied bool, system []Job) {
	for a := range view.AllocRowsByNode(node) {
		if a.Terminal() {
			continue
		}
		if view.Job(a.Namespace(), a.Job()).GetType() != berthv1.Job_system {
			return true, nil
		}
		system = append(system, Job{a.Namespace(), a.Job()})
	}
	return false, system
}

// AwaitedDisks returns the terminated allocations on a draining node whose disks have yet to move.
func AwaitedDisks(view *state.View, node *berthv1.Node) []*berthv1.Alloc {
	return slices.DeleteFunc(lineage.NewIndex(view).Awaited(node.GetId()), func(a *berthv1.Alloc) bool {
		return node.GetDrain().GetStopInPlace() && a.GetNextAlloc() == "" // without a successor, the instance waits for this node
	})
}

// awaitsDisks reports whether an instance still needs the node's disks in order to start elsewhere.
func (t *Tracker) awaitsDisks(view *state.View, node *berthv1.Node) bool {
	awaited := AwaitedDisks(view, node)
	for _, a := range awaited {
		t.awaited[Job{a.GetNamespace(), a.GetJob()}] = true
	}
	return len(awaited) > 0
}

// awaitsVolumes reports whether a volume is still being copied off a node, or has yet to follow its
// instance. After the drain's deadline, an instance that fits on no other node does not count.
func (t *Tracker) awaitsVolumes(view *state.View, node *berthv1.Node, now time.Time) bool {
	d := node.GetDrain()
	overdue := d.GetStopInPlace() || d.GetDeadline() != nil && !now.Before(d.GetDeadline().AsTime())
	for v := range view.VolumesOn(node.GetId()) {
		if v.GetState().GetMove() != nil {
			return true
		}
		if !v.GetSpec().GetFollow() {
			continue
		}
		if j, ok := claimant(view, v); ok && !(overdue && t.blocked(j)) {
			t.awaited[j] = true
			t.nodes[node.GetId()] = true // neither the deadline nor a failed placement causes another check
			return true
		}
	}
	return false
}

// claimant returns the job of an instance that used a volume on its node and will be placed again.
func claimant(view *state.View, v *berthv1.Volume) (Job, bool) {
	for a := range view.AllocsByNode(v.GetNodeId()) {
		spec := view.Job(a.GetNamespace(), a.GetJob())
		g := spec.GroupNamed(a.GetGroup())
		claims := func(r *berthv1.VolumeRequest) bool {
			return volumerules.GrantOf(r, a.GetNamespace(), a.GetIndex()).GetName() == v.GetName()
		}
		if a.GetNamespace() == v.GetNamespace() && spec.GetType() == berthv1.Job_service && !spec.GetStopped() && spec.GetStatus() != berthv1.Job_dead &&
			slices.ContainsFunc(g.GetVolumes(), claims) && int(a.GetIndex()) < scheduler.GroupSize(spec, g) {
			return Job{a.GetNamespace(), a.GetJob()}, true
		}
	}
	return Job{}, false
}
