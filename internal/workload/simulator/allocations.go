package simulator

import (
	"slices"
	"strconv"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// firstRevision makes new allocations younger than any real one.
const firstRevision = 1 << 62

// allocation is an allocation that holds its grant.
type allocation struct {
	scheduler.Holder
	entry *entry
	use   scheduler.Use
	// instance and started are set if the job has Instances.
	instance int
	started  time.Time
	// evicted is set on a victim. requeues is set if its job returns to the queue when it exits.
	evicted, requeues bool
}

// allocations indexes the allocations that hold their grants.
type allocations struct {
	byID       map[string]*allocation
	byNode     map[string][]scheduler.Holder
	byPriority map[uint32]int
	// stopping counts the allocations that are Ending.
	stopping int
	// starts counts the starts, and revision the turns, each of which is one entry in a server's log.
	starts, revision uint64
}

func newAllocations() allocations {
	return allocations{byID: map[string]*allocation{}, byNode: map[string][]scheduler.Holder{}, byPriority: map[uint32]int{}}
}

func (all *allocations) holdersOn(nodeID string) []scheduler.Holder { return all.byNode[nodeID] }

// position returns the index of an allocation among the holders of its node.
func (all *allocations) position(a *allocation) int {
	return slices.IndexFunc(all.byNode[a.Alloc.GetNodeId()], func(h scheduler.Holder) bool { return h.Alloc == a.Alloc })
}

// chargeSearch counts the work of a search that examines every node and allocation.
func (s *simulation) chargeSearch() { s.steps += fitSteps * (len(s.byID) + s.fleet.Len()) }

// grant records the allocations of a gang or an instance that has been placed.
func (s *simulation) grant(e *entry, placed []scheduler.Placement, instance int, started time.Time) {
	exit := e.exitOf(instance, started)
	s.starts++
	for i := range placed {
		a := s.track(e, s.newHolder(e, placed, i, started), exit)
		a.instance, a.started = instance, started
	}
}

// newHolder returns the allocation for one of a job's placements.
func (s *simulation) newHolder(e *entry, placed []scheduler.Placement, i int, started time.Time) scheduler.Holder {
	p, name := placed[i], "simulated-"+strconv.FormatUint(s.starts, 10)
	key := e.asks[p.Ask].Group.Key
	h := scheduler.HolderOf(&berthv1.Alloc{
		Id: name + "-" + strconv.Itoa(i), Namespace: key.Namespace, Job: key.Job, Group: key.Group,
		NodeId: p.NodeID, Assignment: p.Assignment, CreateRevision: firstRevision + s.revision,
	}, e.Priority)
	if h.Endless, h.Fixed = e.Endless, e.Fixed; e.MaxRunTime > 0 {
		h.Deadline = started.Add(e.MaxRunTime)
	}
	if e.gang() {
		h.Gang, h.GangSize = name, len(placed)
	}
	return h
}

// track records an allocation whose grant is in the fleet. exit is zero if it never exits.
func (s *simulation) track(e *entry, h scheduler.Holder, exit time.Time) *allocation {
	a, node := &allocation{Holder: h, entry: e, use: scheduler.UseOf(h.Alloc.GetAssignment())}, h.Alloc.GetNodeId()
	s.byID[h.Alloc.GetId()], s.byNode[node] = a, append(s.byNode[node], h)
	s.byPriority[h.Priority]++
	if e.running++; h.Ending {
		s.stopping++
	}
	e.account.grant(a.use, a.Endless)
	if s.changed(); s.cfg.Gate != nil {
		s.cfg.Gate.Granted(e.index, h.Alloc)
	}
	switch {
	case exit.IsZero():
	case exit.Before(s.now):
		s.add(event{at: s.now, exits: a})
	default:
		s.add(event{at: exit, exits: a})
	}
	return a
}

// exit ends an allocation, unless it has been preempted earlier.
func (s *simulation) exit(a *allocation) {
	if s.byID[a.Alloc.GetId()] == nil {
		return
	}
	if o := s.outages[a.Alloc.GetNodeId()]; o != nil && !a.evicted && !a.Endless && a.Gang == "" {
		o.unreported = append(o.unreported, a)
		return
	}
	if s.release(a); !a.evicted {
		s.reportStop(a)
	}
	e := a.entry
	switch e.running--; {
	case a.requeues:
		s.requeue(a)
	case a.evicted && e.Instances == nil:
	case !a.evicted && e.backlog > 0:
		e.backlog--
		s.arrivals = append(s.arrivals, arrival{e, 1})
	default:
		s.finishIfDone(e)
	}
}

// release frees an allocation's grant.
func (s *simulation) release(a *allocation) {
	id, node := a.Alloc.GetId(), a.Alloc.GetNodeId()
	if a.Ending {
		s.stopping--
	}
	delete(s.byID, id)
	i := s.position(a)
	s.byNode[node] = slices.Delete(s.byNode[node], i, i+1)
	if s.byPriority[a.Priority]--; s.byPriority[a.Priority] == 0 {
		delete(s.byPriority, a.Priority)
	}
	s.fleet.ChangeAlloc(a.Alloc, nil)
	a.entry.account.release(a.use, a.Endless)
	if s.freed(); s.cfg.Gate != nil {
		s.cfg.Gate.Released(a.entry.index, a.Alloc)
	}
	s.head.noteChange(s.now)
}
