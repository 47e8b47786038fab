package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// archSpreadWeight is the weight of the spread over architectures. It is high enough that one
// excess instance outweighs bin-packing and all affinities, so the requested proportions are kept
// while every architecture has capacity.
const archSpreadWeight = 4

// compileArchs turns architecture weights into a spread over node.arch. Architectures without a
// weight are avoided.
func (g *Group) compileArchs(weights []*berthv1.ArchWeight) {
	if len(weights) == 0 {
		return
	}
	sum := uint64(0)
	for _, w := range weights {
		sum += uint64(w.GetWeight())
	}
	s := spread{attribute: "node.arch", weight: archSpreadWeight}
	for _, w := range weights {
		s.addTarget(w.GetArch(), float64(w.GetWeight())/float64(max(sum, 1)))
		g.checks.weightedArchs = append(g.checks.weightedArchs, w.GetArch())
	}
	slices.Sort(g.checks.weightedArchs)
	g.spreads = append(g.spreads, s)
}
