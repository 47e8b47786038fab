package scheduler

import (
	"math"
	"slices"
)

// domainScores holds a group's score for each domain. It is updated as instances start and stop,
// so placing one more instance of a large job does not visit the existing instances.
//
// A node's score is the score of its domain minus a penalty for the group's own instances on the
// node. Nodes of a domain with the same number of instances have the same score.
type domainScores struct {
	g   *Group
	d   *domains
	own *instances // nil if the group has none
	// The scores are valid while changes equals Fleet.changes and the group's total number of
	// instances equals total.
	changes uint64
	total   int
	// hasValueScores is set if base includes the result of scorer.computeValueScores.
	hasValueScores bool

	countsOwn   bool    // own instances lower a node's score
	perInstance int64   // penalty per own instance, from spreads that count by node
	weights     []int64 // by column: penalty per instance, or 0 if counted by node
	base        []int64 // by domain: its score, or infeasible

	// nodeCounts counts nodes by domain and level. A node's level is the number of the group's
	// instances on it, or 0 unless countsOwn is set. levels is the number of levels per domain.
	nodeCounts []int32
	levels     int
	// tiers lists the distinct scores of nodes, the highest first.
	tiers  []tier
	latest int // the last tier looked up, which is often needed again

	shares []spreadTarget // scratch space for fill
}

// infeasible is the score of a domain that accepts no instance.
const infeasible = math.MinInt64

// tier is the set of nodes with the same score.
type tier struct {
	score int64
	level int32 // number of own instances on each of these nodes, or mixedLevels
	parts int32 // number of (domain, level) pairs with this score
}

const mixedLevels = -1

// maxCachedScores limits the number of groups with cached scores. The oldest entry is evicted.
const maxCachedScores = 256

// scoresOf returns a group's scores for an ask, or nil if all nodes have the same score.
func (f *Fleet) scoresOf(k *cachedGroup, v *staticView, own *instances, wanted int, valueScores [][]int64) *domainScores {
	g := k.g
	if !g.avoidSelf && len(g.spreads) == 0 && valueScores == nil && !v.hasScores() {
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
	} else if s.g == g && s.changes == f.changes && s.own == own && s.total == total && !s.hasValueScores && valueScores == nil {
		k.scores = s
		return s
	}
	k.scores = s
	s.g, s.changes, s.total, s.hasValueScores = g, f.changes, total, valueScores != nil
	partition := &g.domains[0]
	if s.hasValueScores {
		partition = &g.domains[1]
	}
	s.d = f.domainsOf(partition, v)
	s.track(own)
	s.fill(f, valueScores)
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

// spreadTarget is the target number of instances for an attribute value, in millionths and
// multiplied by the spread's weight.
type spreadTarget struct {
	value   int32
	desired int64
}

// fill computes all scores from scratch.
func (s *domainScores) fill(f *Fleet, valueScores [][]int64) {
	g, d := s.g, s.d
	s.base, s.weights = resize(s.base, len(d.staticScore)), resize(s.weights, len(d.columns))
	copy(s.base, d.staticScore)
	s.countsOwn, s.perInstance = g.avoidSelf, 0
	for i := range d.columns {
		if s.weights[i] = 0; i >= len(g.spreads) {
			s.addValueScores(i, valueScores[i-len(g.spreads)])
			continue
		}
		weight := toFixedPoint(g.spreads[i].weight)
		if d.byNode[i] {
			s.countsOwn, s.perInstance = true, s.perInstance+weight
			continue
		}
		s.weights[i] = weight
		s.addSpreadScores(f, i)
	}
	s.countNodes()
	s.tiers = s.tiers[:0]
	for n := range s.base {
		s.updateTiers(int32(n), 1)
	}
}

// addSpreadScores adds the score of spread i to each domain. The score is proportional to the
// number of instances by which the domain's value is below its target, and is negative above the
// target. Values without a target share the remaining instances equally. Nodes without the
// attribute are scored as one instance above their target even when empty.
func (s *domainScores) addSpreadScores(f *Fleet, i int) {
	d, spread := s.d, &s.g.spreads[i]
	weight, total := spread.weight, float64(s.total)
	s.shares = s.shares[:0]
	rest, others := 1.0, d.present[i]
	if d.has(i, 0) {
		others--
	}
	for _, t := range spread.targets {
		rest -= t.share
		if value, ok := d.columns[i].number[t.value]; ok {
			s.shares = append(s.shares, spreadTarget{value, toFixedPoint(float64(weight * float64(t.share*total)))})
			if d.has(i, value) {
				others--
			}
		}
	}
	even := toFixedPoint(float64(weight * float64(float64(max(rest, 0)*total)/float64(max(others, 1)))))
	var counts []int32
	if !s.own.empty() {
		counts = s.own.tallyOf(f, d.names[i], d.columns[i]).counts
	}
	for n := range s.base {
		value := d.values[n][i]
		deficit := even
		if at := slices.IndexFunc(s.shares, func(t spreadTarget) bool { return t.value == value }); at >= 0 {
			deficit = s.shares[at].desired
		} else if value == 0 {
			deficit = -s.weights[i]
		}
		if counts != nil {
			deficit -= s.weights[i] * int64(counts[value])
		}
		s.base[n] += deficit
	}
}

// addValueScores adds the score of each domain's value in column i.
func (s *domainScores) addValueScores(i int, scores []int64) {
	for n := range s.base {
		if value := s.d.values[n][i]; s.base[n] == infeasible || scores[value] == infeasible {
			s.base[n] = infeasible
		} else {
			s.base[n] += scores[value]
		}
	}
}

// countNodes fills nodeCounts.
func (s *domainScores) countNodes() {
	s.levels = 1
	s.nodeCounts = append(s.nodeCounts[:0], s.d.size...)
	if !s.countsOwn || s.own.empty() {
		return
	}
	for slot, n := range s.own.byNode.All() {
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
	old, levels := s.levels, max(int(n)+1, 2*s.levels)
	domains := len(s.base)
	s.nodeCounts = resize(s.nodeCounts, domains*levels)
	for domain := domains - 1; domain >= 0; domain-- {
		for level := levels - 1; level >= 0; level-- {
			count := int32(0)
			if level < old {
				count = s.nodeCounts[domain*old+level]
			}
			s.nodeCounts[domain*levels+level] = count
		}
	}
	s.levels = levels
}

// ownPenalty returns how much n own instances lower a node's score.
func (s *domainScores) ownPenalty(n int32) int64 {
	if n == 0 || !s.countsOwn {
		return 0
	}
	return s.perInstance*int64(n) - s.g.selfScore(n)
}

// nodeScore returns the score of a node.
func (s *domainScores) nodeScore(slot int32) int64 {
	base := s.base[s.d.ofSlot[slot]]
	if !s.countsOwn || base == infeasible {
		return base
	}
	return base - s.ownPenalty(s.own.at(slot))
}

// instancesChanged updates the scores when a node's number of own instances changes.
func (s *domainScores) instancesChanged(slot, before, after int32) {
	for i, weight := range s.weights {
		if weight != 0 {
			for _, n := range s.d.domainsWith(i, s.d.columns[i].ofSlot[slot]) {
				if s.base[n] == infeasible {
					continue
				}
				s.updateTiers(n, -1)
				s.base[n] -= weight * int64(after-before)
				s.updateTiers(n, 1)
			}
		}
	}
	domain := s.d.ofSlot[slot]
	if !s.countsOwn || domain == noDomain {
		return
	}
	s.growLevels(after)
	at := int(domain) * s.levels
	if s.nodeCounts[at+int(before)]--; s.nodeCounts[at+int(before)] == 0 {
		s.updateTier(domain, before, -1)
	}
	if s.nodeCounts[at+int(after)]++; s.nodeCounts[at+int(after)] == 1 {
		s.updateTier(domain, after, 1)
	}
}

// updateTiers adds a domain's levels to the tiers if by is 1, and removes them if by is -1.
func (s *domainScores) updateTiers(domain, by int32) {
	for level, n := range s.nodeCounts[int(domain)*s.levels:][:s.levels] {
		if n > 0 {
			s.updateTier(domain, int32(level), by)
		}
	}
}

func (s *domainScores) updateTier(domain, level, by int32) {
	if s.base[domain] == infeasible {
		return
	}
	score := s.base[domain] - s.ownPenalty(level)
	i := s.latest
	if i >= len(s.tiers) || s.tiers[i].score != score {
		if i = s.below(score) - 1; i < 0 || s.tiers[i].score != score {
			i++
			s.tiers = slices.Insert(s.tiers, i, tier{score: score, level: level})
		}
		s.latest = i
	}
	at := &s.tiers[i]
	if at.parts += by; at.parts == 0 {
		s.tiers = slices.Delete(s.tiers, i, i+1)
	} else if at.level != level {
		at.level = mixedLevels
	}
}

// below returns the index of the first tier below a score.
func (s *domainScores) below(score int64) int {
	i, n := 0, len(s.tiers)
	for i < n {
		if middle := (i + n) / 2; s.tiers[middle].score >= score {
			i = middle + 1
		} else {
			n = middle
		}
	}
	return i
}
