package scheduler

import (
	"math"
	"slices"
)

// terms tracks a group's terms and limits while an ask is placed. See score.go for what a term is.
type terms struct {
	scores *domainScores // nil if all nodes have the same term
	limits []limitCounter
	seeds  [][]int64 // see seed
	peak   int64     // upper bound of all terms
	// top is the term being searched, and level its nodes' common number of own instances, or
	// mixed. All tiers with a term of at least under are exhausted.
	top   int64
	level int32
	under int64
	// confined is set if the ask is confined to nodes that were chosen for it, so that the free
	// capacity of domains need not be compared.
	confined bool
}

// limitCounter is a limit with its counters. If every node has a unique value, it counts by node.
type limitCounter struct {
	*limit
	column *column
	byNode bool
	by     []*tally
	all    []*instances
}

// start computes the terms for the current instances.
func (t *terms) start(f *Fleet, k *cachedGroup, v *staticView, own *instances, wanted int) {
	t.count(f, k.g)
	t.scores = f.scoresOf(k, v, own, wanted, t.seed(f, k.g, v, wanted))
	t.peak, t.top, t.level, t.under = 0, math.MinInt64, mixed, math.MaxInt64
	if t.scores != nil {
		t.peak, _ = t.best()
	}
}

// count looks up the counters of the limits.
func (t *terms) count(f *Fleet, g *Group) {
	t.limits = resize(t.limits, len(g.limits))
	for k := range g.limits {
		c := &t.limits[k]
		c.limit, c.column = &g.limits[k], f.column(g.limits[k].attribute)
		c.by, c.all, c.byNode = c.by[:0], c.all[:0], c.column.distinct(f)
		for n := 0; ; n++ {
			key, more := c.key(g, n)
			if !more {
				break
			}
			i := f.groups[key]
			if i == nil {
				continue
			}
			if c.all = append(c.all, i); !c.byNode {
				c.by = append(c.by, i.tallyOf(f, c.attribute, c.column))
			}
		}
	}
}

// resize returns s with length n. It keeps the content of s up to its capacity.
func resize[T any](s []T, n int) []T {
	if n <= cap(s) {
		return s[:n]
	}
	return slices.Grow(s[:cap(s)], n-cap(s))[:n]
}

// closes reports whether the limit permits no further instance in a value.
func (c *limitCounter) closes(value int32) bool {
	count := int32(0)
	for _, t := range c.by {
		count += t.counts[value]
	}
	return value == 0 || c.full(count, c.number())
}

// excludes reports whether the limit permits no further instance on a node.
func (c *limitCounter) excludes(slot int32) bool {
	if !c.byNode {
		return c.closes(c.column.ofSlot[slot])
	}
	count := int32(0)
	for _, i := range c.all {
		count += i.on.At(slot)
	}
	return c.full(count, c.number())
}

// number returns the total of the instances that the limit counts.
func (c *limitCounter) number() (all int32) {
	for _, i := range c.all {
		all += int32(i.sum())
	}
	return all
}

// full returns a limit that excludes the node, or nil.
func (t *terms) full(slot int32) *limit {
	for k := range t.limits {
		if c := &t.limits[k]; c.excludes(slot) {
			return c.limit
		}
	}
	return nil
}

// owned attaches the group's counters once its first instance has created them.
func (t *terms) owned(f *Fleet, g *Group, own *instances) {
	t.count(f, g)
	if t.scores != nil {
		t.scores.track(own)
	}
}

// seeded reports whether the terms include seeds, which the next placement invalidates.
func (t *terms) seeded() bool { return t.scores != nil && t.scores.seeded }

// moving reports whether each placement changes a term.
func (t *terms) moving() bool {
	return t.shifting() || t.scores != nil && t.scores.counted
}

// shifting reports whether a placement changes the terms of other nodes.
func (t *terms) shifting() bool {
	return len(t.limits) > 0 || t.scores != nil && len(t.scores.d.columns) > 0
}

// of returns a node's term, or false if it takes no more instances.
func (t *terms) of(slot int32) (int64, bool) {
	if len(t.limits) > 0 && t.full(slot) != nil {
		return 0, false
	}
	if t.scores == nil {
		return 0, true
	}
	term := t.scores.of(slot)
	return term, term != closed
}

// admits reports whether a node is in the current tier and within all limits.
func (t *terms) admits(slot int32) bool {
	if s := t.scores; s != nil && s.counted && t.level != mixed && !s.own.is(slot, t.level) {
		return false
	}
	return (t.scores == nil || t.scores.of(slot) == t.top) && (len(t.limits) == 0 || t.full(slot) == nil)
}

// best selects the highest tier that is not exhausted, and returns its term.
func (t *terms) best() (int64, bool) {
	i := t.scores.below(t.under)
	if i == len(t.scores.tiers) {
		return 0, false
	}
	t.top, t.level = t.scores.tiers[i].term, t.scores.tiers[i].level
	return t.top, true
}

// exhaust marks the current tier as exhausted.
func (t *terms) exhaust() { t.under = t.top }

// one returns 1 for true and 0 for false.
func one(is bool) (n uint32) {
	if is {
		n = 1
	}
	return n
}
