package scheduler

import (
	"math"
	"slices"
)

// scorer tracks a group's node scores and limits while an ask is placed. score.go defines the
// score.
type scorer struct {
	scores      *domainScores // nil if all nodes have the same score
	limits      []limitCounter
	valueScores [][]int64 // see computeValueScores
	maxScore    int64     // upper bound of all scores
	// tierScore is the score of the tier being searched. level is the number of the group's
	// instances on each node of that tier, or mixedLevels. exhausted is a score: all tiers at or
	// above it have been searched.
	tierScore int64
	level     int32
	exhausted int64
	// confined is set if the ask is restricted to preselected nodes. The free capacity of domains
	// then does not need to be compared.
	confined bool
}

// limitCounter is a limit with its instance counters. If every node has a unique value of the
// attribute, instances are counted by node.
type limitCounter struct {
	*limit
	column  *column
	byNode  bool
	tallies []*tally
	groups  []*instances
}

// start computes the scores for the current instances.
func (t *scorer) start(f *Fleet, k *cachedGroup, v *staticView, own *instances, wanted int) {
	t.loadCounters(f, k.g)
	t.scores = f.scoresOf(k, v, own, wanted, t.computeValueScores(f, k.g, v, wanted))
	t.maxScore, t.tierScore, t.level, t.exhausted = 0, math.MinInt64, mixedLevels, math.MaxInt64
	if t.scores != nil {
		t.maxScore, _ = t.selectTier()
	}
}

// loadCounters looks up the counters of the limits.
func (t *scorer) loadCounters(f *Fleet, g *Group) {
	t.limits = resize(t.limits, len(g.limits))
	for k := range g.limits {
		c := &t.limits[k]
		c.limit, c.column = &g.limits[k], f.column(g.limits[k].attribute)
		c.tallies, c.groups, c.byNode = c.tallies[:0], c.groups[:0], c.column.distinct(f)
		for n := 0; ; n++ {
			key, more := c.key(g, n)
			if !more {
				break
			}
			i := f.groups[key]
			if i == nil {
				continue
			}
			if c.groups = append(c.groups, i); !c.byNode {
				c.tallies = append(c.tallies, i.tallyOf(f, c.attribute, c.column))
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

// excludesValue reports whether the limit forbids another instance on nodes with the given value.
func (c *limitCounter) excludesValue(value int32) bool {
	count := int32(0)
	for _, t := range c.tallies {
		count += t.counts[value]
	}
	return value == 0 || c.full(count, c.total())
}

// excludesNode reports whether the limit permits no further instance on a node.
func (c *limitCounter) excludesNode(slot int32) bool {
	if !c.byNode {
		return c.excludesValue(c.column.ofSlot[slot])
	}
	count := int32(0)
	for _, i := range c.groups {
		count += i.byNode.At(slot)
	}
	return c.full(count, c.total())
}

// total returns the total number of instances that the limit counts.
func (c *limitCounter) total() (all int32) {
	for _, i := range c.groups {
		all += int32(i.sum())
	}
	return all
}

// violatedLimit returns a limit that excludes the node, or nil.
func (t *scorer) violatedLimit(slot int32) *limit {
	for k := range t.limits {
		if c := &t.limits[k]; c.excludesNode(slot) {
			return c.limit
		}
	}
	return nil
}

// attachInstances connects the scorer to the group's counters, which exist only after the first
// instance is placed.
func (t *scorer) attachInstances(f *Fleet, g *Group, own *instances) {
	t.loadCounters(f, g)
	if t.scores != nil {
		t.scores.track(own)
	}
}

// usesValueScores reports whether the scores include valueScores, which the next placement
// invalidates.
func (t *scorer) usesValueScores() bool { return t.scores != nil && t.scores.hasValueScores }

// changesAnyScore reports whether each placement changes the score of some node.
func (t *scorer) changesAnyScore() bool {
	return t.changesOtherScores() || t.scores != nil && t.scores.countsOwn
}

// changesOtherScores reports whether a placement changes the scores of other nodes.
func (t *scorer) changesOtherScores() bool {
	return len(t.limits) > 0 || t.scores != nil && len(t.scores.d.columns) > 0
}

// nodeScore returns a node's score, or false if the node accepts no more instances.
func (t *scorer) nodeScore(slot int32) (int64, bool) {
	if len(t.limits) > 0 && t.violatedLimit(slot) != nil {
		return 0, false
	}
	if t.scores == nil {
		return 0, true
	}
	score := t.scores.nodeScore(slot)
	return score, score != infeasible
}

// admits reports whether a node is in the current tier and within all limits.
func (t *scorer) admits(slot int32) bool {
	if s := t.scores; s != nil && s.countsOwn && t.level != mixedLevels && !s.own.is(slot, t.level) {
		return false
	}
	return (t.scores == nil || t.scores.nodeScore(slot) == t.tierScore) && (len(t.limits) == 0 || t.violatedLimit(slot) == nil)
}

// selectTier selects the highest tier that is not exhausted, and returns its score.
func (t *scorer) selectTier() (int64, bool) {
	i := t.scores.below(t.exhausted)
	if i == len(t.scores.tiers) {
		return 0, false
	}
	t.tierScore, t.level = t.scores.tiers[i].score, t.scores.tiers[i].level
	return t.tierScore, true
}

// exhaustTier marks the current tier as exhausted.
func (t *scorer) exhaustTier() { t.exhausted = t.tierScore }

// boolToUint returns 1 for true and 0 for false.
func boolToUint(b bool) (n uint32) {
	if b {
		n = 1
	}
	return n
}
