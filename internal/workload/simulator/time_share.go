package simulator

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Sharing describes the time share of a Request.
type Sharing struct {
	Group *berthv1.Group
	// Count is the number of the request's first instances that take turns.
	Count int
	// Members returns the latest allocations of both sides.
	Members func() []*scheduler.Sharer
}

// placeShared places the instances of a request that fit next to the other side of their time share.
func (r *recovery) placeShared(q *Request) {
	if q.Sharing == nil || q.placed >= q.Sharing.Count {
		return
	}
	t := scheduler.TimeShare{Fleet: r.fleet}
	var before []*berthv1.Alloc
	for _, m := range q.Sharing.Members() {
		if m.Alloc = r.Current(m.Alloc); m.Alloc != nil && Active(m.Alloc) && !r.silent(m.Alloc.GetNodeId()) && r.fleet.Slot(m.Alloc.GetNodeId()) >= 0 {
			t.Members, before = append(t.Members, m), append(before, m.Alloc)
		}
	}
	first, ask := q.placed, q.asks(false)[0]
	if ask.Count = q.Sharing.Count - first; q.Preferred != "" {
		ask.Nodes = []string{q.Preferred}
	}
	q.assign(t.Place(ask, q.Sharing.Group, q.Sharing.Group.Resting()), nil)
	for i, a := range before {
		if after := t.Members[i].Alloc; after != a {
			r.record(a, after)
		}
	}
	r.started(q, q.Instances[first:q.placed], true)
}
