package conditions

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const maxGroups = 1000

// GroupCrashes groups the crashes whose signature has the given prefix, largest group first.
func GroupCrashes(nodes iter.Seq[*berthv1.Node], prefix string) []*berthv1.CrashGroup {
	bySignature := map[string]*berthv1.CrashGroup{}
	for n := range nodes {
		for _, c := range n.GetCrashes() {
			if !strings.HasPrefix(c.GetSignature(), prefix) {
				continue
			}
			g := bySignature[c.GetSignature()]
			if g == nil {
				g = &berthv1.CrashGroup{Signature: c.GetSignature(), FirstTime: c.GetTime(), Latest: c}
				bySignature[c.GetSignature()] = g
			}
			g.Count, g.Nodes = g.Count+1, append(g.Nodes, n.GetName())
			if c.GetKernel() != "" {
				g.Kernels = append(g.Kernels, c.GetKernel())
			}
			if at := c.GetTime().AsTime(); at.Before(g.FirstTime.AsTime()) {
				g.FirstTime = c.GetTime()
			} else if at.After(g.Latest.GetTime().AsTime()) {
				g.Latest = c
			}
		}
	}
	groups := slices.SortedFunc(maps.Values(bySignature), func(a, b *berthv1.CrashGroup) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Signature, b.Signature))
	})
	for _, g := range groups {
		slices.Sort(g.Nodes)
		slices.Sort(g.Kernels)
		g.Nodes, g.Kernels = slices.Compact(g.Nodes), slices.Compact(g.Kernels)
	}
	return groups[:min(len(groups), maxGroups)]
}
