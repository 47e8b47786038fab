package scheduler

import (
	"iter"

	"github.com/berthd/berth/scheduler/internal/slotset"
)

// instances counts a group's allocations that are desired to run and not terminal, by node and by
// attribute value.
type instances struct {
	key    GroupKey // noGroup once the counters are empty and removed from the fleet
	byNode slotset.Counts
	// memberOf lists the counters of the placement groups that also count these instances.
	// placementGroup is set for the counters of a placement group, which are kept even when empty.
	memberOf       []*instances
	placementGroup bool
	tallies        []*tally
	// scores is updated whenever the counts change. It is nil unless the group was placed
	// recently.
	scores *domainScores
	// dense is set once a search has skipped many nodes because they already run the group.
	// Indexes then keep a lane (a separately searchable subset) of the remaining nodes.
	dense bool
}

// noGroup is a key that no group has.
var noGroup = GroupKey{Namespace: "\x00"}

// denseThreshold is the number of skipped nodes in one search that makes a group dense.
const denseThreshold = 128

// tally counts instances by the value of a node attribute, indexed by value ID. Any static
// change to a node invalidates the tally.
type tally struct {
	attribute string
	column    *column
	changes   uint64
	counts    []int32
}

// at returns the number of instances on a node.
func (i *instances) at(slot int32) int32 {
	if i == nil {
		return 0
	}
	return i.byNode.At(slot)
}

// is reports whether a node has n instances.
func (i *instances) is(slot, n int32) bool {
	if i == nil {
		return n == 0
	}
	return i.byNode.Is(slot, n)
}

func (i *instances) empty() bool { return i == nil || i.byNode.Len() == 0 }

// sum returns the total number of instances.
func (i *instances) sum() int {
	if i == nil {
		return 0
	}
	return i.byNode.Total
}

func (i *instances) add(f *Fleet, slot, by int32) {
	before := i.byNode.Add(slot, by)
	after := max(before+by, 0)
	if after == before {
		return
	}
	for _, group := range i.memberOf {
		group.add(f, slot, after-before)
	}
	if i.dense {
		f.usageChanged(slot)
	}
	for _, t := range i.tallies {
		if t.changes == f.changes {
			t.counts[t.column.ofSlot[slot]] += after - before
		}
	}
	if s := i.scores; s != nil && s.changes == f.changes {
		s.instancesChanged(slot, before, after)
	}
}

// tallyOf returns the current tally of an attribute.
func (i *instances) tallyOf(f *Fleet, attribute string, c *column) *tally {
	for _, t := range i.tallies {
		if t.attribute == attribute {
			t.refresh(f, i, c)
			return t
		}
	}
	if n := len(i.tallies); n < cap(i.tallies) && i.tallies[:n+1][n] != nil { // reuse a tally of a removed group
		i.tallies = i.tallies[:n+1]
	} else {
		i.tallies = append(i.tallies, &tally{})
	}
	t := i.tallies[len(i.tallies)-1]
	t.attribute, t.changes = attribute, 0
	t.refresh(f, i, c)
	return t
}

func (t *tally) refresh(f *Fleet, i *instances, c *column) {
	if t.changes == f.changes && t.column == c {
		return
	}
	t.column, t.changes = c, f.changes
	t.counts = resize(t.counts, len(c.values))
	clear(t.counts)
	for slot, n := range i.byNode.All() {
		t.counts[c.ofSlot[slot]] += n
	}
}

// count changes a group's number of instances on a node.
func (f *Fleet) count(key GroupKey, slot int32, by int32) {
	f.countIn(f.instancesOf(key), slot, by)
}

func (f *Fleet) countIn(i *instances, slot, by int32) {
	if i.add(f, slot, by); i.empty() {
		delete(f.groups, i.key)
		i.key = noGroup
		if i.scores != nil {
			i.scores.track(nil)
		}
		if !i.dense { // an index lane may still refer to dense counters
			i.tallies = i.tallies[:0]
			f.spare = append(f.spare, i)
		}
	}
}

// instancesOf returns a group's counters, and creates them if necessary.
func (f *Fleet) instancesOf(key GroupKey) *instances {
	i := f.groups[key]
	if i == nil {
		if n := len(f.spare); n > 0 {
			i, f.spare = f.spare[n-1], f.spare[:n-1]
		} else {
			i = &instances{}
		}
		i.key, f.groups[key] = key, i
		i.memberOf = f.placementGroupInstances(f.placementGroups[key])
	}
	return i
}

// eachInstance calls fn for every node with instances in the scope.
func (f *Fleet) eachInstance(g *Group, among scope, fn func(slot, n int32)) {
	for key := range g.keys(among) {
		if i := f.groups[key]; i != nil {
			for slot, n := range i.byNode.All() {
				fn(slot, n)
			}
		}
	}
}

// keys yields the groups in a scope.
func (g *Group) keys(among scope) iter.Seq[GroupKey] {
	return func(yield func(GroupKey) bool) {
		if among == sameGroup {
			yield(g.Key)
		}
		for i := 0; among == sameJob && i < len(g.siblings) && yield(g.siblings[i]); i++ {
		}
	}
}
