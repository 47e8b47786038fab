package simulator

import (
	"cmp"
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

const (
	// searchedNodes limits the nodes that the searches for victims visit in one call of Place.
	searchedNodes = 1_000_000
	// maxRetried limits the requests without a node that are offered what each preemption leaves over.
	maxRetried = 64
)

// recovery is the state of one call of Cluster.Place.
type recovery struct {
	*Cluster
	// queue holds the requests that have not had their turn, and unplaced those that did not fit in it.
	queue, unplaced []*Request
	// counted lists the allocations on silent nodes that still count for spreads and constraints.
	counted []*berthv1.Alloc
	// vacated holds when allocations exit on a node. exits counts them.
	vacated map[string]time.Duration
	exits   int
	// searches is how many more requests may search for victims.
	searches int

	out Outcome
	// origins maps the ID of a new or evicted allocation to the instance's allocation before the call, or to nil.
	origins map[string]*berthv1.Alloc
	// preemptors maps the ID of a stopped allocation to the job that preempted it, or to "".
	preemptors map[string]string
}

// Place gives each request in turn the free capacity that it fits in, or else preempts for it. Victims
// get their turn behind the requests of their priority. The outcome includes the casualties given.
func (c *Cluster) Place(ctx context.Context, requests []*Request, casualties []Casualty) (*Outcome, error) {
	r := &recovery{
		Cluster: c, queue: slices.Clone(requests), vacated: map[string]time.Duration{}, searches: searchedNodes / max(len(c.nodes), 1),
		out: Outcome{Casualties: casualties}, origins: map[string]*berthv1.Alloc{}, preemptors: map[string]string{},
	}
	for _, q := range requests {
		for _, i := range q.Instances {
			if q.Lost <= MaxWait && c.silent(i.Previous.GetNodeId()) {
				r.counted = append(r.counted, i.Previous)
			}
		}
	}
	for len(r.queue) > 0 && ctx.Err() == nil {
		q, exits := r.queue[0], r.exits
		r.queue = r.queue[1:]
		if r.turn(q); r.exits > exits {
			r.retry()
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	o := r.outcome()
	c.checkMemory(o)
	return o, nil
}

// retry offers freed capacity to the first requests that did not fit in their turn.
func (r *recovery) retry() {
	for _, q := range r.unplaced[:min(len(r.unplaced), maxRetried)] {
		r.place(q, false)
	}
}

func (r *recovery) turn(q *Request) {
	if q.Whole && len(q.rest()) > 0 {
		for _, whole := range r.stopGang(q.Gang, q.Instances[0].Previous, nil, q.Due) {
			whole.Waits = q.Waits
			r.retry() // they come first, also for the members' capacity
			r.turn(whole)
		}
		return
	}
	if r.place(q, false) || r.markLost() && r.place(q, false) {
		return
	}
	if r.placeShared(q); len(q.rest()) > 0 && (!r.preempt(q) || !r.place(q, false)) {
		r.unplaced = append(r.unplaced, q)
	}
}

func (r *recovery) origin(a *berthv1.Alloc) *berthv1.Alloc {
	if original, ok := r.origins[a.GetId()]; ok {
		return original
	}
	return a
}

// place places what fits of a request, and reports whether that is all of it.
func (r *recovery) place(q *Request, explain bool) bool {
	if len(q.rest()) > 0 {
		r.started(q, q.place(r.fleet, explain), false)
	}
	return len(q.rest()) == 0
}

// started records instances that are in the fleet.
func (r *recovery) started(q *Request, instances []Instance, shared bool) {
	for _, i := range instances {
		r.origins[i.Next.GetId()] = r.origin(i.Previous)
		r.record(nil, i.Next)
		restart := Restart{Previous: r.origin(i.Previous), Alloc: i.Next, After: q.Asked, Due: q.Due, Live: i.Live, Shared: shared}
		if at, ok := r.vacated[i.Next.GetNodeId()]; ok {
			restart.After, restart.AwaitsExits = max(q.Asked, at), true
		}
		r.out.Restarts = append(r.out.Restarts, restart)
	}
}

// markLost stops counting the allocations on silent nodes, and reports whether any still counted.
func (r *recovery) markLost() (changed bool) {
	for _, a := range r.counted {
		if a = r.Current(a); a != nil && a.Wanted() {
			r.change(a, lost(a))
		}
	}
	changed, r.counted = len(r.counted) > 0, nil
	return changed
}

// preempt evicts victims for the rest of a request, and reports whether it found any.
func (r *recovery) preempt(q *Request) bool {
	if !q.Preempts || r.searches == 0 {
		return false
	}
	r.searches--
	var ways []scheduler.Way
	asks, trial := q.asks(false), scheduler.NewTrial(r.fleet, r.holdersOn, r.rules.Disruptions)
	if q.Gang != "" {
		ways, _ = trial.PreemptGang(asks, q.Priority)
	} else {
		ways = trial.Preempt(asks[0], q.Priority)
	}
	trial.Undo()
	// An allocation on a silent node does not exit, so it frees nothing.
	neverExits := func(h scheduler.Holder) bool { return r.silent(h.Alloc.GetNodeId()) && (h.Gang == "" || h.Ending) }
	if i := slices.IndexFunc(ways, func(w scheduler.Way) bool { return slices.ContainsFunc(slices.Concat(w.Victims, w.Ending), neverExits) }); i >= 0 {
		if ways = ways[:i]; q.Gang != "" {
			return false
		}
	}
	by := q.Instances[0].Next
	for _, way := range ways {
		for _, h := range way.Ending {
			r.exit(h.Alloc, nil, q.Due)
		}
		for _, h := range way.Victims {
			switch _, stopped := r.preemptors[h.Alloc.GetId()]; {
			case stopped:
			case h.Gang != "":
				r.enqueue(r.stopGang(h.Gang, h.Alloc, by, q.Due))
			default:
				r.enqueue(r.evict([]*berthv1.Alloc{h.Alloc}, by, q.Due))
			}
		}
	}
	return len(ways) > 0
}

func (r *recovery) enqueue(requests []*Request) {
	r.queue = append(r.queue, requests...)
	slices.SortStableFunc(r.queue, func(a, b *Request) int { return cmp.Compare(b.Priority, a.Priority) })
}

// exit ends an allocation at a time. by is an allocation of the job that preempts it, or nil.
func (r *recovery) exit(a, by *berthv1.Alloc, at time.Duration) {
	switch a = r.Current(a); {
	case a == nil:
	case r.silent(a.GetNodeId()):
		r.change(a, lost(a))
	default:
		if _, created := r.origins[a.GetId()]; !created {
			r.origins[a.GetId()], r.out.Exits = a, append(r.out.Exits, Exit{Alloc: a, By: by})
			r.vacated[a.GetNodeId()] = max(at, r.vacated[a.GetNodeId()])
		}
		r.change(a, nil)
		r.exits++
	}
}

// evict ends allocations, and returns the requests for their successors.
func (r *recovery) evict(allocs []*berthv1.Alloc, by *berthv1.Alloc, at time.Duration) []*Request {
	ended, preemptor := slices.Clone(allocs), ""
	if by != nil {
		preemptor = by.GetNamespace() + "/" + by.GetJob()
	}
	for i, a := range allocs {
		r.exit(a, by, at)
		if r.preemptors[a.GetId()] = preemptor; !r.silent(a.GetNodeId()) {
			ended[i] = withState(a, berthv1.Alloc_evict, berthv1.Alloc_complete)
		}
	}
	requests, casualties := r.rules.Successors(ended)
	for _, q := range requests {
		q.Whole, q.Waits = false, Waits{Asked: at, Due: at}
	}
	for _, c := range casualties {
		if !slices.ContainsFunc(r.out.Casualties, func(o Casualty) bool { return o.Alloc.GetId() == c.Alloc.GetId() }) {
			c.Alloc, c.PreemptedBy = cmp.Or(r.origin(c.Alloc), c.Alloc), preemptor
			r.out.Casualties = append(r.out.Casualties, c)
		}
	}
	return requests
}

// stopGang is like evict for all members of a gang. The result replaces the requests for single members.
func (r *recovery) stopGang(gang string, member, by *berthv1.Alloc, at time.Duration) []*Request {
	for _, q := range slices.Concat(r.queue, r.unplaced) {
		if q.Gang == gang {
			q.placed = len(q.Instances)
		}
	}
	return r.evict(r.rules.Gang(member), by, at)
}
