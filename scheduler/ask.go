package scheduler

import (
	"cmp"
	"iter"
	"maps"
	"slices"
)

// Ask requests a number of identical instances of a group.
type Ask struct {
	Group *Group
	Count int
	// Nodes, if not nil, requests one instance on each of these nodes, as system jobs do. Count
	// is then ignored.
	Nodes []string
	// Penalised lists nodes on which an instance failed. They are used only if no other node fits.
	Penalised []string
	// Excluded nodes are never used.
	Excluded []string
	// Leaving lists the node of each old instance that this ask replaces. The new instances are
	// spread as if the old ones had already exited.
	Leaving []string
	// Silent skips the explanation of a failed placement. Building an explanation visits every
	// node and costs far more than placing an instance.
	Silent bool

	// partial permits placing part of a gang.
	partial bool
	// within, if not nil, restricts the ask to the nodes in these slots.
	within []int32
}

// wanted returns the number of instances requested.
func (a *Ask) wanted() int {
	if a.Nodes != nil {
		return len(a.Nodes)
	}
	return a.Count
}

// atomic reports whether the ask must be placed completely or not at all.
func (a *Ask) atomic() bool { return a.Group.Gang && !a.partial }

// asPartial returns a copy of the ask that allows partial placement and has Silent set.
func (a *Ask) asPartial() *Ask {
	ask := *a
	ask.partial, ask.Silent = true, true
	return &ask
}

// first returns a copy of the ask for its first instance only.
func (a *Ask) first() *Ask {
	ask := *a
	if ask.Count = min(a.Count, 1); a.Nodes != nil {
		ask.Nodes = a.Nodes[:min(len(a.Nodes), 1)]
	}
	return &ask
}

// remaining returns a copy of the ask without the instances that ways already places.
func (a *Ask) remaining(ways []Way) *Ask {
	ask := *a
	if ask.Count -= len(ways); a.Nodes != nil {
		served := make(map[string]bool, len(ways))
		for i := range ways {
			served[ways[i].NodeID] = true
		}
		ask.Nodes = slices.DeleteFunc(slices.Clone(a.Nodes), func(id string) bool { return served[id] })
	}
	return &ask
}

// demandOf returns the minimum total quota usage of the asks' instances.
func demandOf(asks []*Ask) (demand Use) {
	for _, ask := range asks {
		each := ask.Group.LeastUse()
		demand.Add(each.times(uint64(ask.wanted())))
	}
	return demand
}

// minimalAsks returns the asks that must fit for a job to start: all asks of a gang, and otherwise
// one instance of the first ask.
func minimalAsks(asks []*Ask) []*Ask {
	if len(asks) == 0 || asks[0].Group.Gang {
		return asks
	}
	return []*Ask{asks[0].first()}
}

// slotsFor yields the slots of the nodes that the ask may use and that pass its static checks.
func (f *Fleet) slotsFor(ask *Ask) iter.Seq[int32] {
	return func(yield func(int32) bool) {
		view, excluded, slots := f.static(&ask.Group.checks), f.slotSet(ask.Excluded), ask.within
		n := len(slots)
		switch {
		case ask.Nodes != nil:
			slots = slices.Sorted(maps.Keys(f.slotSet(ask.Nodes)))
			n = len(slots)
		case slots == nil:
			n = len(f.nodes)
		}
		for i := range int32(n) {
			slot := i
			if slots != nil {
				slot = slots[i]
			}
			if view.ok.Has(slot) && !excluded[slot] && !yield(slot) {
				return
			}
		}
	}
}

// compareAsks orders asks for placement: by descending priority, then by content.
func compareAsks(a, b *Ask) int {
	x, y := a.Group, b.Group
	return cmp.Or(
		cmp.Compare(y.Priority, x.Priority),
		cmp.Compare(x.Key.Namespace, y.Key.Namespace),
		cmp.Compare(x.Key.Job, y.Key.Job),
		cmp.Compare(x.Key.Group, y.Key.Group),
		slices.Compare(a.Penalised, b.Penalised),
		slices.Compare(a.Excluded, b.Excluded),
		slices.Compare(a.Nodes, b.Nodes),
		slices.Compare(a.Leaving, b.Leaving),
		cmp.Compare(a.Count, b.Count))
}
