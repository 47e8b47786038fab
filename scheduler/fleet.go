package scheduler

import (
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/gpu"
	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/internal/slotset"
	"github.com/berthd/berth/scheduler/topology"
)

// Fleet holds all nodes and their grants, organised for placement. The caller keeps it current
// with UpsertNode, RemoveNode and ChangeAlloc. Place updates the fleet with the placements that it
// returns. A Fleet is not safe for concurrent use.
type Fleet struct {
	nodes     []fleetNode
	hashes    []uint64 // hashes of the node IDs by slot, used to break ties
	slots     map[string]int32
	freeSlots []int32
	gpus      slotset.Bitmap // nodes with GPUs or GPU slices
	groups    map[GroupKey]*instances
	spare     []*instances // empty counters, kept for reuse
	// placementGroups maps each group to the placement groups that it is in.
	placementGroups map[GroupKey][]GroupKey

	strategy berthv1.SchedulerConfig_Strategy
	// reserved maps node IDs to their active reservations.
	reserved map[string]*berthv1.Reservation
	quotas   Ledger
	level    uint32
	// holds maps a slot to the holds on that node.
	holds map[int32][]*nodeHold
	// claims lists the installed holds of HoldWays.
	claims []*Hold
	// holdersOn and now are nil until SetHolders.
	holdersOn func(nodeID string) []Holder
	now       func() time.Time
	capacity  fleetCapacity
	empty     emptyFleet

	// changes counts the static changes to nodes: all changes other than to their usage. changeLog
	// lists the slots of the recent changes. Cached views and columns are updated from changeLog.
	changes    uint64
	changeLog  []int32
	views      map[string]*staticView
	groupCache groupCache
	columns    map[string]*column
	domains    map[string]*domains
	leaves     *leaves // nil until a placement needs it
	// scoreCache is a ring buffer. oldest is the index of the next entry to evict.
	scoreCache []*domainScores
	oldest     int

	usageLog index.Log
	gpuLog   index.Log       // changes to nodes that had or now have free GPU capacity
	freeGPUs slotset.Bitmap  // nodes with free GPU capacity as of the last entry in gpuLog
	indexes  [3]*index.Index // by ranking; built on first use

	demand  *gpu.Demand            // nil if no job requests GPUs
	rated   map[string]*ratedIndex // by shape
	ratings uint64                 // counts lookups in rated, for LRU eviction

	scans, verifies bool
	mismatches      int

	machines Machines
	usages   topology.Slab
	scratch  scratch
}

// fleetNode is a node and its usage.
type fleetNode struct {
	node  *berthv1.Node // nil if the slot is vacant
	usage *topology.Usage
}

// scratch holds reusable buffers.
type scratch struct {
	grant  topology.Grant
	fit    fit.Fitter
	finder nodeFinder
	order  []int32 // indexes of asks in placement order
	// leaving lists the slots of the instances that hideLeaving has removed from the counts.
	leaving []int32
	marks   []mark // by slot; valid for the nodeFinder with the same stamp
	stamp   uint64
}

// NewFleet returns an empty fleet with the binpack strategy.
func NewFleet() *Fleet {
	return &Fleet{
		slots: map[string]int32{}, groups: map[GroupKey]*instances{}, placementGroups: map[GroupKey][]GroupKey{}, changes: 1,
		views: map[string]*staticView{}, columns: map[string]*column{}, domains: map[string]*domains{}, usageLog: index.NewLog(), gpuLog: index.NewLog(),
		rated: map[string]*ratedIndex{}, holds: map[int32][]*nodeHold{}, level: berthv1.FeatureLevel(),
	}
}

// SetStrategy sets the default strategy for jobs that do not specify one.
func (f *Fleet) SetStrategy(s berthv1.SchedulerConfig_Strategy) { f.strategy = s }

// Len returns the number of nodes.
func (f *Fleet) Len() int { return len(f.slots) }

// UpsertNode adds or updates a node. If it reports true, the node is new or its hardware changed,
// and the caller must restore its grants with Regrant. A node with an invalid inventory is added
// without capacity, and the error describes the problem.
func (f *Fleet) UpsertNode(n *berthv1.Node) (bool, error) {
	slot, exists := f.slots[n.GetId()]
	if !exists {
		slot = f.newSlot()
		f.slots[n.GetId()] = slot
	}
	old := &f.nodes[slot]
	defer f.logStaticChange(slot)
	f.quotas.SetExempt(n.GetId(), !n.ChargesQuota(f.level))
	if exists && sameHardware(old.node, n) {
		old.node = n
		old.usage.SetOffer(OfferOf(n))
		return false, nil
	}
	machine, err := f.machines.Of(n)
	if err != nil {
		machine, _ = topology.NewMachine(topology.Machine{})
	}
	if exists {
		f.unindex(slot)
		f.dropHolds(slot)
	}
	f.nodes[slot] = fleetNode{node: n, usage: f.usages.NewUsage(machine)}
	f.nodes[slot].usage.SetOffer(OfferOf(n))
	f.hashes[slot] = hashString(n.GetId())
	f.gpus.Set(slot, hasGPUs(machine))
	return true, err
}

func sameHardware(a, b *berthv1.Node) bool {
	if a.GetVolumeMib() != b.GetVolumeMib() || a.GetMinPort() != b.GetMinPort() || a.GetMaxPort() != b.GetMaxPort() || len(a.GetReservedPorts()) != len(b.GetReservedPorts()) {
		return false
	}
	for i, p := range a.GetReservedPorts() {
		if b.GetReservedPorts()[i] != p {
			return false
		}
	}
	if !slices.EqualFunc(a.GetHostPorts(), b.GetHostPorts(), func(x, y *berthv1.HostPort) bool { return proto.Equal(x, y) }) {
		return false
	}
	return a.GetHardware() == b.GetHardware() || proto.Equal(a.GetHardware(), b.GetHardware())
}

func (f *Fleet) newSlot() int32 {
	if n := len(f.freeSlots); n > 0 {
		slot := f.freeSlots[n-1]
		f.freeSlots = f.freeSlots[:n-1]
		return slot
	}
	f.nodes = append(f.nodes, fleetNode{})
	f.hashes = append(f.hashes, 0)
	return int32(len(f.nodes) - 1)
}

// RemoveNode removes a node and its allocations.
func (f *Fleet) RemoveNode(id string) {
	slot, ok := f.slots[id]
	if !ok {
		return
	}
	delete(f.slots, id)
	for key, all := range f.groups {
		if all.byNode.Drop(slot); all.empty() && !all.placementGroup {
			delete(f.groups, key)
			all.key = noGroup
		}
	}
	f.unindex(slot)
	f.dropHolds(slot)
	f.quotas.DropNode(id)
	f.quotas.SetExempt(id, false)
	f.nodes[slot], f.hashes[slot] = fleetNode{}, 0
	f.gpus.Set(slot, false)
	f.freeSlots = append(f.freeSlots, slot)
	f.logStaticChange(slot)
}

// maxChangeLog is the size at which the older half of changeLog is dropped.
const maxChangeLog = 4096

func (f *Fleet) logStaticChange(slot int32) {
	if len(f.changeLog) >= maxChangeLog {
		f.changeLog = append(f.changeLog[:0], f.changeLog[maxChangeLog/2:]...)
	}
	f.changeLog = append(f.changeLog, slot)
	f.changes++
	f.log(index.Change{Slot: slot, Static: true})
}

// Regrant recomputes a node's usage from its allocations after its hardware has changed.
func (f *Fleet) Regrant(nodeID string, allocs iter.Seq[*berthv1.Alloc]) {
	slot, ok := f.slots[nodeID]
	if !ok {
		return
	}
	n := &f.nodes[slot]
	n.usage = f.usages.NewUsage(n.usage.Machine())
	n.usage.SetOffer(OfferOf(n.node))
	f.dropHolds(slot)
	f.quotas.DropNode(nodeID)
	for a := range allocs {
		if a.HoldsGrant() {
			f.hold(slot, a.GetAssignment())
			f.quotas.Hold(a.GetNamespace(), nodeID, a.GetAssignment())
		}
	}
	f.usageChanged(slot)
}

// ChangeAlloc applies a change to an allocation. before is nil if the allocation was created, and
// after is nil if it was deleted. Allocations on unknown nodes are ignored.
func (f *Fleet) ChangeAlloc(before, after *berthv1.Alloc) {
	alloc := after
	if alloc == nil {
		alloc = before
	}
	slot, ok := f.slots[alloc.GetNodeId()]
	if !ok {
		return
	}
	held, holds := before != nil && before.HoldsGrant(), after != nil && after.HoldsGrant()
	if held != holds || (held && before.GetAssignment() != after.GetAssignment()) {
		if held {
			f.release(slot, before.GetAssignment())
			f.quotas.Release(before.GetNamespace(), before.GetNodeId(), before.GetAssignment())
		}
		if holds {
			f.hold(slot, after.GetAssignment())
			f.quotas.Hold(after.GetNamespace(), after.GetNodeId(), after.GetAssignment())
		}
		if len(f.holds) > 0 && holds {
			f.updateHolds(slot, after.GetId(), after)
		} else if len(f.holds) > 0 {
			f.updateHolds(slot, before.GetId(), nil)
		}
	}
	switch counted, stillCounts := before != nil && countsAsInstance(before), after != nil && countsAsInstance(after); {
	case counted && !stillCounts:
		f.count(groupOf(before), slot, -1)
	case stillCounts && !counted:
		f.count(groupOf(after), slot, 1)
	}
}

// Instance describes an allocation for AddAllocs.
type Instance struct {
	Slot   int32 // the node's slot; see Fleet.Slot
	Holds  bool  // the allocation holds its grant
	Counts bool  // the allocation is desired to run and is not terminal
}

// Slot returns a node's index in the fleet, or -1 if the node is unknown. The index is valid until
// the node is removed.
func (f *Fleet) Slot(nodeID string) int32 {
	if slot, ok := f.slots[nodeID]; ok {
		return slot
	}
	return -1
}

// AddAllocs is like ChangeAlloc for many new allocations of one group that have the same
// assignment. It parses the assignment only once.
func (f *Fleet) AddAllocs(key GroupKey, a *berthv1.Assignment, all []Instance) {
	grant := &f.scratch.grant
	valid, quota := GrantInto(grant, a) == nil, f.quotas.Counts(key.Namespace)
	var group *instances
	for _, instance := range all {
		n := &f.nodes[instance.Slot]
		if instance.Holds && valid {
			n.usage.Force(grant)
			f.usageChanged(instance.Slot)
		}
		if instance.Holds && quota {
			f.quotas.Hold(key.Namespace, n.node.GetId(), a)
		}
		if instance.Counts {
			if group == nil {
				group = f.instancesOf(key)
			}
			group.add(f, instance.Slot, 1)
		}
	}
}

// countsAsInstance reports whether an allocation counts as an instance for spreads and limits.
func countsAsInstance(a *berthv1.Alloc) bool { return a.Wanted() && !a.Terminal() }

func groupOf(a *berthv1.Alloc) GroupKey {
	return GroupKey{a.GetNamespace(), a.GetJob(), a.GetGroup()}
}

// hold adds an existing assignment to a node's usage. It ignores an invalid assignment, which the
// FSM never admits.
func (f *Fleet) hold(slot int32, a *berthv1.Assignment) {
	if grant := &f.scratch.grant; GrantInto(grant, a) == nil {
		f.nodes[slot].usage.Force(grant)
		f.usageChanged(slot)
	}
}

func (f *Fleet) release(slot int32, a *berthv1.Assignment) {
	if GrantInto(&f.scratch.grant, a) == nil {
		f.releaseGrant(slot, &f.scratch.grant)
	}
}

func (f *Fleet) releaseGrant(slot int32, grant *topology.Grant) {
	f.nodes[slot].usage.Remove(grant)
	f.usageChanged(slot)
}
