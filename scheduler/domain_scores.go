package scheduler

import (
	"math"
	"slices"
)

// domainScores holds a group's term for each domain. It is updated as instances start and stop, so
// placing one more instance of a large job does not visit the others.
//
// A node's term is its domain's, less a penalty for the group's own instances on the node. Nodes
// of a domain with equally many instances have the same term.
type domainScores struct {
	g   *Group
	d   *domains
	own *instances // nil if the group has none
	// The scores are valid for this Fleet.changes, and for this total number of instances.
	changes uint64
	total   int
	// seeded is set if base includes the result of terms.seed.
	seeded bool

	counted bool    // own instances lower a node's term
	each    int64   // penalty per own instance from spreads by node
	weights []int64 // by column: penalty per instance, or 0 if counted by node
	base    []int64 // by domain: its term, or closed

	// nodeCounts counts nodes by domain and by number of own instances, of which there are levels.
	// Unless counted is set, all nodes count as having none.
	nodeCounts []int32
	levels     int
	// tiers lists the distinct terms of nodes, the highest first.
	tiers  []tier
	latest int // the last tier looked up, which is often needed again

	shares []share // scratch space for fill
}

// closed is the base of a domain that accepts no instance.
const closed = math.MinInt64

// tier is the nodes with one term.
type tier struct {
	term  int64
	level int32 // their common number of own instances, or mixed
	parts int32 // pairs of domain and level that have this term
}

const mixed = -1

// maxCachedScores limits the groups with cached scores. The oldest is evicted.
const maxCachedScores = 256

// scoresOf returns a group's scores for an ask, or nil if all nodes have the same term.
func (f *Fleet) scoresOf(k *cachedGroup, v *staticView, own *instances, wanted int, seed [][]int64) *domainScores {
	g := k.g
	if !g.avoidSelf && len(g.spreads) == 0 && seed == nil && !v.hasScores() {
		return nil
	}
	s := k.scores
	if own != nil {
		s = own.scores
	}
	total := 0
	if len(g.spreads) > 0 {
		total = max(own.sum()+wanted, g.Count)
	}
	if s == nil || own == nil && s.g != g {
		s = f.newScores()
	} else if s.g == g && s.changes == f.changes && s.own == own && s.total == total && !s.seeded && seed == nil {
		k.scores = s
		return s
	}
	k.scores = s
	s.g, s.changes, s.total, s.seeded = g, f.changes, total, seed != nil
	by := &g.domains[0]
	if s.seeded {
		by = &g.domains[1]
	}
	s.d = f.domainsOf(by, v)
	s.track(own)
	s.fill(f, seed)
	return s
}

func (f *Fleet) newScores() *domainScores {
	if len(f.scoreCache) < maxCachedScores {
		f.scoreCache = append(f.scoreCache, &domainScores{})
		return f.scoreCache[len(f.scoreCache)-1]
	}
	s := f.scoreCache[f.oldest]
	f.oldest = (f.oldest + 1) % maxCachedScores
	s.track(nil)
	s.g = nil
	return s
}

// track subscribes the scores to changes of the group's instances.
func (s *domainScores) track(own *instances) {
	if s.own != nil {
		s.own.scores = nil
	}
	if s.own = own; own != nil {
		own.scores = s
	}
}

// share is the target number of instances for a value, in millionths and times the spread's
// weight.
type share struct {
	value   int32
	desired int64
}

// fill computes all scores from scratch.
func (s *domainScores) fill(f *Fleet, seed [][]int64) {
	g, d := s.g, s.d
	s.base, s.weights = resize(s.base, len(d.static)), resize(s.weights, len(d.columns))
	copy(s.base, d.static)
	s.counted, s.each = g.avoidSelf, 0
	for i := range d.columns {
		if s.weights[i] = 0; i >= len(g.spreads) {
			s.seedColumn(i, seed[i-len(g.spreads)])
			continue
		}
		weight := fixed(g.spreads[i].weight)
		if d.byNode[i] {
			s.counted, s.each = true, s.each+weight
			continue
		}
		s.weights[i] = weight
		s.spreadColumn(f, i)
	}
	s.countNodes()
	s.tiers = s.tiers[:0]
	for n := range s.base {
		s.updateTiers(int32(n), 1)
	}
}

// spreadColumn adds a spread's score for each value: how many instances it is below its target, or
// negative if above. Values without a target share the remainder. Nodes without the attribute have
// a target of none.
func (s *domainScores) spreadColumn(f *Fleet, i int) {
	d, spread := s.d, &s.g.spreads[i]
	weight, total := spread.weight, float64(s.total)
	s.shares = s.shares[:0]
	rest, others := 1.0, d.present[i]
	if d.has(i, 0) {
		others--
	}
	for _, t := range spread.targets {
		rest -= t.share
		if value, known := d.columns[i].number[t.value]; known {
			s.shares = append(s.shares, share{value, fixed(float64(weight * float64(t.share*total)))})
			if d.has(i, value) {
				others--
			}
		}
	}
	even := fixed(float64(weight * float64(float64(max(rest, 0)*total)/float64(max(others, 1)))))
	var counts []int32
	if !s.own.empty() {
		counts = s.own.tallyOf(f, d.names[i], d.columns[i]).counts
	}
	for n := range s.base {
		value := d.values[n][i]
		lacks := even
		if at := slices.IndexFunc(s.shares, func(t share) bool { return t.value == value }); at >= 0 {
			lacks = s.shares[at].desired
		} else if value == 0 {
			lacks = -s.weights[i]
		}
		if counts != nil {
			lacks -= s.weights[i] * int64(counts[value])
		}
		s.base[n] += lacks
	}
}

// seedColumn adds the seed terms of a column.
func (s *domainScores) seedColumn(i int, terms []int64) {
	for n := range s.base {
		if value := s.d.values[n][i]; s.base[n] == closed || terms[value] == closed {
			s.base[n] = closed
		} else {
			s.base[n] += terms[value]
		}
	}
}

// countNodes fills nodeCounts.
func (s *domainScores) countNodes() {
	s.levels = 1
	s.nodeCounts = append(s.nodeCounts[:0], s.d.size...)
	if !s.counted || s.own.empty() {
		return
	}
	for slot, n := range s.own.on.All() {
		if domain := s.d.ofSlot[slot]; domain != noDomain {
			s.growLevels(n)
			s.nodeCounts[int(domain)*s.levels]--
			s.nodeCounts[int(domain)*s.levels+int(n)]++
		}
	}
}

// growLevels extends nodeCounts for nodes with n own instances.
func (s *domainScores) growLevels(n int32) {
	if int(n) < s.levels {
		return
	}
	old, more := s.levels, max(int(n)+1, 2*s.levels)
	domains := len(s.base)
	s.nodeCounts = resize(s.nodeCounts, domains*more)
	for domain := domains - 1; domain >= 0; domain-- {
		for level := more - 1; level >= 0; level-- {
			count := int32(0)
			if level < old {
				count = s.nodeCounts[domain*old+level]
			}
			s.nodeCounts[domain*more+level] = count
		}
	}
	s.levels = more
}

// ownPenalty returns how much n own instances lower a node's term.
func (s *domainScores) ownPenalty(n int32) int64 {
	if n == 0 || !s.counted {
		return 0
	}
	return s.each*int64(n) - s.g.selfTerm(n)
}

// of returns the term of a node.
func (s *domainScores) of(slot int32) int64 {
	base := s.base[s.d.ofSlot[slot]]
	if !s.counted || base == closed {
		return base
	}
	return base - s.ownPenalty(s.own.at(slot))
}

// count updates the scores after a node's number of own instances has changed from was to now.
func (s *domainScores) count(slot, was, now int32) {
	for i, weight := range s.weights {
		if weight != 0 {
			for _, n := range s.d.with(i, s.d.columns[i].ofSlot[slot]) {
				if s.base[n] == closed {
					continue
				}
				s.updateTiers(n, -1)
				s.base[n] -= weight * int64(now-was)
				s.updateTiers(n, 1)
			}
		}
	}
	domain := s.d.ofSlot[slot]
	if !s.counted || domain == noDomain {
		return
	}
	s.growLevels(now)
	at := int(domain) * s.levels
	if s.nodeCounts[at+int(was)]--; s.nodeCounts[at+int(was)] == 0 {
		s.updateTier(domain, was, -1)
	}
	if s.nodeCounts[at+int(now)]++; s.nodeCounts[at+int(now)] == 1 {
		s.updateTier(domain, now, 1)
	}
}

// updateTiers adds a domain's levels to the tiers, or removes them.
func (s *domainScores) updateTiers(domain, by int32) {
	for level, n := range s.nodeCounts[int(domain)*s.levels:][:s.levels] {
		if n > 0 {
			s.updateTier(domain, int32(level), by)
		}
	}
}

func (s *domainScores) updateTier(domain, level, by int32) {
	if s.base[domain] == closed {
		return
	}
	term := s.base[domain] - s.ownPenalty(level)
	i := s.latest
	if i >= len(s.tiers) || s.tiers[i].term != term {
		if i = s.below(term) - 1; i < 0 || s.tiers[i].term != term {
			i++
			s.tiers = slices.Insert(s.tiers, i, tier{term: term, level: level})
		}
		s.latest = i
	}
	at := &s.tiers[i]
	if at.parts += by; at.parts == 0 {
		s.tiers = slices.Delete(s.tiers, i, i+1)
	} else if at.level != level {
		at.level = mixed
	}
}

// below returns the index of the first tier below a term.
func (s *domainScores) below(term int64) int {
	i, n := 0, len(s.tiers)
	for i < n {
		if middle := (i + n) / 2; s.tiers[middle].term >= term {
			i = middle + 1
		} else {
			n = middle
		}
	}
	return i
}
