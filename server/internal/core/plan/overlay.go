package plan

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// simulatedPrefix starts the ID of an allocation that exists only in a fleet.
const simulatedPrefix = "simulated-"

func isSimulated(a *berthv1.Alloc) bool { return strings.HasPrefix(a.GetId(), simulatedPrefix) }

type volumeKey struct{ namespace, name string }

// instanceKey identifies an instance within its job. node is set only for a system job.
type instanceKey struct {
	group string
	index uint32
	node  string
}

func instanceOf(spec *berthv1.Job, a *berthv1.Alloc) instanceKey {
	if perNode(spec) {
		return instanceKey{group: a.GetGroup(), node: a.GetNodeId()}
	}
	return instanceKey{group: a.GetGroup(), index: a.GetIndex()}
}

func perNode(spec *berthv1.Job) bool {
	return spec.GetType() == berthv1.Job_system || spec.GetType() == berthv1.Job_sysbatch
}

func jobOfAlloc(a *berthv1.Alloc) jobKey { return jobKey{a.GetNamespace(), a.GetJob()} }

// overlay is a view with hypothetical changes. It overrides the methods that the reconciler and the
// rules for volumes depend on.
type overlay struct {
	*state.View
	// nodes has all nodes. jobs and volumes have those that are added or replaced.
	nodes   map[string]*berthv1.Node
	jobs    map[jobKey]*berthv1.Job
	volumes map[volumeKey]*berthv1.Volume
	// exited holds the IDs of the stored allocations that have released their grants.
	exited map[string]bool
	// simulated lists the simulated allocations by job, and claims by volume.
	simulated map[jobKey][]*berthv1.Alloc
	claims    map[volumeKey][]*berthv1.Alloc
}

func newOverlay(view *state.View, nodes map[string]*berthv1.Node) *overlay {
	return &overlay{
		View: view, nodes: nodes, jobs: map[jobKey]*berthv1.Job{}, volumes: map[volumeKey]*berthv1.Volume{}, exited: map[string]bool{},
		simulated: map[jobKey][]*berthv1.Alloc{}, claims: map[volumeKey][]*berthv1.Alloc{},
	}
}

// Node returns a node, or nil.
func (o *overlay) Node(id string) *berthv1.Node { return o.nodes[id] }

// Job returns the latest version of a job, or nil.
func (o *overlay) Job(namespace, name string) *berthv1.Job {
	if spec := o.jobs[jobKey{namespace, name}]; spec != nil {
		return spec
	}
	return o.View.Job(namespace, name)
}

// VolumesNamed iterates over the volumes with a name.
func (o *overlay) VolumesNamed(namespace, name string) iter.Seq[*berthv1.Volume] {
	if v := o.volumes[volumeKey{namespace, name}]; v != nil {
		return slices.Values([]*berthv1.Volume{v})
	}
	return o.View.VolumesNamed(namespace, name)
}

// AllocRowsByNode iterates over a node's stored allocations, without those that have exited in the simulation.
func (o *overlay) AllocRowsByNode(nodeID string) iter.Seq[*state.AllocRow] {
	return func(yield func(*state.AllocRow) bool) {
		for row := range o.View.AllocRowsByNode(nodeID) {
			if (len(o.exited) == 0 || !o.exited[row.ID().String()]) && !yield(row) {
				return
			}
		}
	}
}

// change records a change of an allocation. before or after is nil if it holds no grant.
func (o *overlay) change(before, after *berthv1.Alloc) {
	switch a := cmp.Or(before, after); {
	case isSimulated(a):
		replaceIn(o.simulated, jobOfAlloc(a), before, after)
		for _, v := range a.GetAssignment().GetVolumes() {
			replaceIn(o.claims, volumeKey{v.GetNamespace(), v.GetName()}, before, after)
		}
	case after == nil:
		o.exited[a.GetId()] = true
	default:
		delete(o.exited, a.GetId())
	}
}

// replaceIn replaces an allocation in one of several lists. The search starts at the end, where an undo finds it.
func replaceIn[K comparable](lists map[K][]*berthv1.Alloc, key K, before, after *berthv1.Alloc) {
	list := lists[key]
	for i := len(list) - 1; before != nil && i >= 0; i-- {
		if list[i].GetId() == before.GetId() {
			list = slices.Delete(list, i, i+1)
			break
		}
	}
	if after != nil {
		list = append(list, after)
	}
	if lists[key] = list; len(list) == 0 {
		delete(lists, key)
	}
}

// instances returns the latest allocation of each instance of a job that was active in the view or has been placed since.
func (o *overlay) instances(spec *berthv1.Job) map[instanceKey]*berthv1.Alloc {
	all := slices.DeleteFunc(slices.Collect(o.AllocsByJob(spec.GetNamespace(), spec.GetName())), func(a *berthv1.Alloc) bool {
		return !simulator.Active(a) || a.GetCanary()
	})
	latest := map[instanceKey]*berthv1.Alloc{}
	for _, a := range append(all, o.simulated[keyOf(spec)]...) {
		if key := instanceOf(spec, a); a.GetCreateRevision() >= latest[key].GetCreateRevision() {
			latest[key] = a
		}
	}
	return latest
}

// sortedAllocs returns the values of a map by group, index and node.
func sortedAllocs(instances map[instanceKey]*berthv1.Alloc) []*berthv1.Alloc {
	return slices.SortedFunc(maps.Values(instances), compareInstances)
}

func compareInstances(a, b *berthv1.Alloc) int {
	return cmp.Or(cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetIndex(), b.GetIndex()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}
