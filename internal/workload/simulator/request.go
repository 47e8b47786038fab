package simulator

import (
	"cmp"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// MaxWait is the longest wait for a failed node after which an instance still counts as coming back.
// It exceeds the longest delay of a mass outage.
const MaxWait = 15 * time.Minute

// Request asks for a gang, or for interchangeable instances of one group.
type Request struct {
	// Instances are in the order of the asks.
	Instances []Instance
	// Bind returns the asks, bound to the current state of their volumes. Only a gang has several.
	Bind func() []*scheduler.Ask
	// Gang is the instances' scheduler.Holder.Gang. Whole is set if the other members restart too.
	Gang  string
	Whole bool
	// Preferred is the node to use if the instances fit there, or "".
	Preferred string
	// Sharing is nil unless the instances take part in a time share.
	Sharing *Sharing

	Priority           uint32
	Preempts, Expected bool
	Waits

	// placed counts the instances that have a node. failure describes the last attempt for the others.
	placed  int
	failure scheduler.Unplaced
}

// Waits are the times after a failure at which the servers act on an instance.
type Waits struct {
	// Asked is when the instance may be placed, and Due when it may also preempt.
	Asked, Due time.Duration
	// Lost is when the old allocation stops counting for spreads and constraints.
	Lost time.Duration
}

// Max returns the later of each time.
func (w Waits) Max(o Waits) Waits {
	return Waits{max(w.Asked, o.Asked), max(w.Due, o.Due), max(w.Lost, o.Lost)}
}

// Instance is one instance of a Request.
type Instance struct {
	// Previous is nil for a new instance.
	Previous *berthv1.Alloc
	// Next is the new allocation. Placing the instance sets its node and assignment.
	Next *berthv1.Alloc
	Live bool
	// Stays is why a drain does not move the instance even if it fits elsewhere, or "".
	Stays string
}

func (q *Request) rest() []Instance { return q.Instances[q.placed:] }

// asks returns the asks for the instances that have no node.
func (q *Request) asks(explain bool) []*scheduler.Ask {
	asks := q.Bind()
	for _, ask := range asks {
		if ask.Silent = !explain; q.Gang == "" {
			ask.Count = len(q.rest())
		}
	}
	return asks
}

// place places the remaining instances that fit, and returns them.
func (q *Request) place(f *scheduler.Fleet, explain bool) []Instance {
	first, asks := q.placed, q.asks(explain)
	if q.Gang != "" {
		q.assign(scheduler.PlaceGang(f, asks))
		return q.Instances[first:q.placed]
	}
	for fits := q.Preferred != ""; fits && len(q.rest()) > 0; {
		fits = q.assign(scheduler.Place(f, []*scheduler.Ask{{Group: asks[0].Group, Nodes: []string{q.Preferred}, Silent: true}}))
	}
	if asks[0].Count = len(q.rest()); asks[0].Count > 0 {
		q.assign(scheduler.Place(f, asks))
	}
	return q.Instances[first:q.placed]
}

// assign gives placements to the next instances, and reports whether all asks were placed.
func (q *Request) assign(placements []scheduler.Placement, unplaced []scheduler.Unplaced) bool {
	slices.SortStableFunc(placements, func(a, b scheduler.Placement) int { return cmp.Compare(a.Ask, b.Ask) })
	for _, p := range placements {
		next := q.Instances[q.placed].Next
		next.NodeId, next.NodeName, next.Assignment = p.NodeID, p.NodeName, p.Assignment
		q.placed++
	}
	if len(unplaced) > 0 {
		q.failure = unplaced[0]
	}
	return len(unplaced) == 0
}

// withState returns a copy of an allocation with another desired and actual status.
func withState(a *berthv1.Alloc, desired berthv1.Alloc_Desired, status berthv1.Alloc_Status) *berthv1.Alloc {
	c := a.ShallowCopy()
	c.Desired, c.Status = desired, status
	return c
}

func lost(a *berthv1.Alloc) *berthv1.Alloc {
	return withState(a, berthv1.Alloc_stop, berthv1.Alloc_lost)
}

// Active reports whether an allocation is the one that runs its instance, and so needs a successor if it ends.
func Active(a *berthv1.Alloc) bool {
	return a.Wanted() && !a.Terminal() && a.GetNextAlloc() == "" && a.MovedTo() == ""
}
