package rebalance

import (
	"cmp"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Load is an amount of measured use.
type Load struct{ CPUMilli, MemoryMiB float64 }

func (l Load) plus(o Load) Load { return Load{l.CPUMilli + o.CPUMilli, l.MemoryMiB + o.MemoryMiB} }

// NodeLoad is a node's measured use.
type NodeLoad struct {
	// Low is the lower of the recent mean and the latest sample, and High the higher. A source is
	// judged by Low and a destination by High, so that a brief change causes no move.
	Low, High, Capacity Load
}

// dimension is a resource with a limit in the policy.
type dimension struct {
	name  string
	of    func(Load) float64
	limit float64 // in percent
}

func (d dimension) percent(n *Node, l Load) float64 { return 100 * d.of(l) / d.of(n.Load.Capacity) }

func dimensions(policy *berthv1.RebalancePolicy) [2]dimension {
	return [2]dimension{
		{"CPU", func(l Load) float64 { return l.CPUMilli }, float64(policy.GetCpuPercent())},
		{"memory", func(l Load) float64 { return l.MemoryMiB }, float64(policy.GetMemoryPercent())},
	}
}

// negligible is the share of a node, in percent, below which an allocation is not worth a move.
const negligible = 1

// hasMargin reports whether a node is known to stay below the limits, less the margin, with more load.
func (r *round) hasMargin(n *Node, more Load) bool {
	if n.Load == nil {
		return false
	}
	for _, d := range dimensions(r.Policy) {
		if d.limit > 0 && d.percent(n, n.Load.High.plus(n.added).plus(more)) > d.limit-float64(r.Policy.GetMarginPercent()) {
			return false
		}
	}
	return true
}

// relieveAll moves load off the overloaded nodes, the worst first.
func (p *planner) relieveAll() {
	for _, d := range dimensions(p.round.Policy) {
		overloaded := slices.DeleteFunc(slices.Clone(p.nodes), func(n *Node) bool {
			return d.limit == 0 || n.Load == nil || d.percent(n, n.Load.Low) <= d.limit
		})
		slices.SortFunc(overloaded, func(a, b *Node) int {
			return cmp.Or(cmp.Compare(d.percent(b, b.Load.Low), d.percent(a, a.Load.Low)), cmp.Compare(a.Node.GetId(), b.Node.GetId()))
		})
		for _, n := range overloaded {
			if !n.isSource { // otherwise its load is about to change
				p.relieve(n, d)
			}
		}
	}
}

// relieve moves allocations until a node is within its limit. It prefers the smallest allocation
// that suffices, and otherwise the largest.
func (p *planner) relieve(n *Node, d dimension) {
	measured := d.percent(n, n.Load.Low)
	excess, kept := measured-d.limit, "no allocation on the node has a significant load"
	rest := slices.DeleteFunc(slices.Clone(n.Allocs), func(a Alloc) bool {
		small := d.percent(n, a.Used) < negligible
		if !small && a.Pinned != "" {
			kept = a.Pinned
		}
		return small || a.Pinned != ""
	})
	slices.SortStableFunc(rest, func(a, b Alloc) int { return cmp.Compare(d.of(a.Used), d.of(b.Used)) })
	for excess > 0 && len(rest) > 0 {
		if p.movesLeft <= 0 || !p.round.mayLeave(n) {
			return
		}
		i := slices.IndexFunc(rest, func(a Alloc) bool { return d.percent(n, a.Used) >= excess })
		if i < 0 {
			i = len(rest) - 1
		}
		a := rest[i]
		rest, kept = slices.Delete(rest, i, i+1), "no node has capacity for the load"
		t := p.try([]Alloc{a}, func(*Node, Alloc) bool { return false })
		if t.failed != nil {
			continue
		}
		to := p.byID[t.moved[0].GetNodeId()]
		excess -= d.percent(n, a.Used)
		t.commit(berthv1.GoalLoad, fmt.Sprintf("%s uses %.0f%% of its %s, above %.0f%%; the move leaves it at %.0f%% and %s at %.0f%%",
			n.Node.GetName(), measured, d.name, d.limit, max(0, d.limit+excess), to.Node.GetName(), d.percent(to, to.Load.High.plus(to.added))))
	}
	if !n.isSource && n.Selected {
		p.plan.Kept["overloaded, but "+kept]++
	}
}
