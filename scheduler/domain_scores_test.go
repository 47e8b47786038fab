package scheduler

import (
	"fmt"
	"slices"
	"testing"

	"github.com/berthd/berth/scheduler/internal/constraint"
)

// Under churn, a group's scores match their definition, and incrementally updated scores match
// freshly computed ones.
func TestScoresMatchDefinition(t *testing.T) {
	for seed := range uint64(60) {
		nodes := 2 + int(seed%7)*6
		c := newChurnOf(t, seed, nodes)
		for i := range c.asks { // give more groups preferences than usual
			o := c.shape()
			switch i % 4 {
			case 0:
				o["spread"] = []string{c.pick("node.rack", "node.id", "node.zone,x:60,y:10", "node.rack,a:50,q:10"), c.pick("node.zone", "node.id")}
			case 1:
				o["type"] = []string{"service"}
			}
			o["count"] = []string{c.pick("1", "5", "40")}
			c.asks[i] = askOf(t, jobOf(t, fmt.Sprintf("job%d", i), o), o)
		}
		for range 150 {
			switch n := c.rng.IntN(20); {
			case n == 0:
				c.node(c.rng.IntN(c.nodes))
			case n == 1:
				c.remove()
			case n < 8:
				c.release()
			default:
				c.place()
			}
			requireFreshScores(t, c.w.f)
			requireScores(t, c.w.f, c.asks[c.rng.IntN(len(c.asks))], 1+c.rng.IntN(3))
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// requireFreshScores compares all valid cached scores with freshly computed ones.
func requireFreshScores(t *testing.T, f *Fleet) {
	t.Helper()
	for _, s := range f.scoreCache {
		if s.g == nil || s.changes != f.changes || s.hasValueScores {
			continue
		}
		if s.own != nil {
			for _, kept := range s.own.tallies {
				fresh := tally{attribute: kept.attribute}
				if fresh.refresh(f, s.own, f.column(kept.attribute)); kept.changes == f.changes && !slices.Equal(kept.counts, fresh.counts) {
					t.Fatalf("%s: counts of %s are %v, recomputed %v", s.g.Key.Job, kept.attribute, kept.counts, fresh.counts)
				}
			}
		}
		fresh := domainScores{g: s.g, d: s.d, own: s.own, total: s.total}
		fresh.fill(f, nil)
		if !slices.Equal(s.base, fresh.base) || len(s.tiers) != len(fresh.tiers) {
			t.Fatalf("%s: %v %v, recomputed %v %v", s.g.Key.Job, s.base, s.tiers, fresh.base, fresh.tiers)
		}
		for i, a := range s.tiers {
			if b := fresh.tiers[i]; a.score != b.score || a.parts != b.parts || a.level != b.level && a.level != mixedLevels {
				t.Fatalf("%s: %v, recomputed %v", s.g.Key.Job, s.tiers, fresh.tiers)
			}
		}
	}
}

// requireScores compares the scores of an ask with their definition.
func requireScores(t *testing.T, f *Fleet, ask *Ask, count int) {
	t.Helper()
	one := *ask
	one.Count = count
	r := f.newFinder(&one, 0)
	shift, known, peak := int64(0), false, int64(infeasible)
	for slot := range int32(len(f.nodes)) {
		if !r.view.ok.Has(slot) {
			continue
		}
		got, open := r.scorer.nodeScore(slot)
		if want := f.checkInstanceConstraints(&Group{Key: one.Group.Key, limits: one.Group.limits, siblings: one.Group.siblings}, slot) == nil; want != open {
			t.Fatalf("%s on %s: open %v, want %v", one.Group.Key.Job, f.nodes[slot].node.GetName(), open, want)
		}
		if r.scorer.scores == nil || r.scorer.usesValueScores() {
			continue
		}
		score := r.scorer.scores.nodeScore(slot)
		peak = max(peak, score)
		want := scoreByDefinition(f, one.Group, r.view, slot, count)
		if !known {
			shift, known = score-want, true // an offset common to all nodes
		}
		if score-want != shift || open && score != got {
			t.Fatalf("%s on %s: term %d (%d), want %d and %d", one.Group.Key.Job, f.nodes[slot].node.GetName(), score, got, want, shift)
		}
	}
	if known && r.scorer.maxScore != peak {
		t.Fatalf("%s: the peak is %d, want %d", one.Group.Key.Job, r.scorer.maxScore, peak)
	}
}

func scoreByDefinition(f *Fleet, g *Group, v *staticView, slot int32, wanted int) int64 {
	own := f.groups[g.Key]
	score := v.score(slot) + g.selfScore(own.at(slot))
	total := wanted
	if own != nil {
		for _, n := range own.byNode.All() {
			total += int(n)
		}
	}
	total = max(total, g.Count)
	for _, s := range g.spreads {
		value, has := constraint.NodeAttribute(f.nodes[slot].node, s.attribute)
		rest := 1.0
		targeted := map[string]float64{}
		for _, x := range s.targets {
			targeted[x.value] = x.share
			rest -= x.share
		}
		others := map[string]bool{}
		for k := range f.nodes {
			if v.ok.Has(int32(k)) {
				if other, has := constraint.NodeAttribute(f.nodes[k].node, s.attribute); has {
					if _, is := targeted[other]; !is {
						others[other] = true
					}
				}
			}
		}
		share, is := targeted[value]
		switch {
		case !has:
			score -= toFixedPoint(s.weight)
		case is:
			score += toFixedPoint(float64(s.weight * float64(share*float64(total))))
		default:
			score += toFixedPoint(float64(s.weight * float64(float64(max(rest, 0)*float64(total))/float64(len(others)))))
		}
		if own == nil {
			continue
		}
		for k, n := range own.byNode.All() {
			if other, also := constraint.NodeAttribute(f.nodes[k].node, s.attribute); also == has && other == value {
				score -= toFixedPoint(s.weight) * int64(n)
			}
		}
	}
	return score
}
