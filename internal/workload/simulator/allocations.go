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
}

// allocations indexes the allocations that hold their grants.
type allocations struct {
	byID       map[string]*allocation
	byNode     map[string][]*allocation
	byPriority map[uint32]int
	starts     uint64
}

func newAllocations() allocations {
	return allocations{byID: map[string]*allocation{}, byNode: map[string][]*allocation{}, byPriority: map[uint32]int{}}
}

func (all *allocations) holdersOn(nodeID string) []scheduler.Holder {
	holders := make([]scheduler.Holder, len(all.byNode[nodeID]))
	for i, a := range all.byNode[nodeID] {
		holders[i] = a.Holder
	}
	return holders
}

// chargeSearch counts the work of a search that examines every node and allocation.
func (s *simulation) chargeSearch() { s.steps += fitSteps * (len(s.byID) + s.fleet.Len()) }

// start places a job, and reports whether it fitted.
func (s *simulation) start(e *entry, usesHold bool) bool {
	start := Start{Job: e.index, Time: s.now, BackfillUntil: s.backfillUntil(), Rough: s.rough}
	displaces := s.head != nil && s.head.entry != e && s.displaces(e)
	if start.Placements = s.place(e, usesHold); len(start.Placements) == 0 {
		*s.fitOf(e, usesHold) = result{version: s.version}
		return false
	}
	var exit time.Time
	if e.RunTime > 0 {
		exit = s.now.Add(e.RunTime)
	}
	s.starts++
	for i := range start.Placements {
		s.track(e, s.newHolder(e, start.Placements, i), exit)
	}
	s.dequeue(e)
	switch h := s.head; {
	case h == nil:
	case h.entry == e:
		s.releaseHead()
	case displaces && h.hold.Valid() && h.covers(start.Placements):
		s.renewHead()
	}
	s.stopped = !s.visit(start)
	return true
}

// newHolder returns the allocation for one of a job's placements.
func (s *simulation) newHolder(e *entry, placed []scheduler.Placement, i int) scheduler.Holder {
	p, name := placed[i], "simulated-"+strconv.FormatUint(s.starts, 10)
	key := e.asks[p.Ask].Group.Key
	h := scheduler.HolderOf(&berthv1.Alloc{
		Id: name + "-" + strconv.Itoa(i), Namespace: key.Namespace, Job: key.Job, Group: key.Group,
		NodeId: p.NodeID, Assignment: p.Assignment, CreateRevision: firstRevision + s.starts,
	}, e.Priority)
	if h.Endless = e.Endless; e.MaxRunTime > 0 {
		h.Deadline = s.now.Add(e.MaxRunTime)
	}
	if e.gang() {
		h.Gang, h.GangSize = name, len(placed)
	}
	return h
}

// track records an allocation whose grant is in the fleet. exit is zero if it never exits.
func (s *simulation) track(e *entry, h scheduler.Holder, exit time.Time) {
	a, node := &allocation{Holder: h, entry: e, use: scheduler.UseOf(h.Alloc.GetAssignment())}, h.Alloc.GetNodeId()
	s.byID[h.Alloc.GetId()], s.byNode[node] = a, append(s.byNode[node], a)
	s.byPriority[h.Priority]++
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
}

// exit ends an allocation at the end of its run time, unless it has been preempted.
func (s *simulation) exit(a *allocation) {
	if e := a.entry; s.release(a) && e.backlog > 0 {
		e.backlog--
		s.enqueue(e, 1)
	}
}

// release frees an allocation's grant, and reports whether it still held it.
func (s *simulation) release(a *allocation) bool {
	id, node := a.Alloc.GetId(), a.Alloc.GetNodeId()
	if s.byID[id] == nil {
		return false
	}
	delete(s.byID, id)
	s.byNode[node] = slices.DeleteFunc(s.byNode[node], func(o *allocation) bool { return o == a })
	if s.byPriority[a.Priority]--; s.byPriority[a.Priority] == 0 {
		delete(s.byPriority, a.Priority)
	}
	s.fleet.ChangeAlloc(a.Alloc, nil)
	a.entry.account.release(a.use, a.Endless)
	if s.freed(); s.cfg.Gate != nil {
		s.cfg.Gate.Released(a.entry.index, a.Alloc)
	}
	return true
}
