package scheduler

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// toleration is a compiled toleration.
type toleration struct {
	key, value string
	exists     bool // match any value, or any taint if key is empty
}

func (t toleration) tolerates(taint *berthv1.Taint) bool {
	if t.exists {
		return t.key == "" || t.key == taint.GetKey()
	}
	return t.key == taint.GetKey() && t.value == taint.GetValue()
}

// compileTolerations sorts and deduplicates tolerations, so that equivalent groups share a view.
func compileTolerations(list []*berthv1.Toleration) []toleration {
	var out []toleration
	for _, t := range list {
		out = append(out, toleration{key: t.GetKey(), value: t.GetValue(), exists: t.GetOperator() == "exists"})
	}
	slices.SortFunc(out, func(a, b toleration) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.value, b.value), strings.Compare(strconv.FormatBool(a.exists), strconv.FormatBool(b.exists)))
	})
	return slices.Compact(out)
}

func (s *staticChecks) tolerationKey() []string {
	var key []string
	for _, t := range s.tolerations {
		key = append(key, t.key, t.value, strconv.FormatBool(t.exists))
	}
	return key
}

// taintsOf yields a node's taints: first those set by its agent, then those set by an operator.
func taintsOf(n *berthv1.Node) iter.Seq[*berthv1.Taint] {
	return func(yield func(*berthv1.Taint) bool) {
		for _, list := range [][]*berthv1.Taint{n.GetTaints(), n.GetOperatorTaints()} {
			for _, t := range list {
				if !yield(t) {
					return
				}
			}
		}
	}
}

// untolerated yields the node's taints with the given effect that are not tolerated.
func (s *staticChecks) untolerated(n *berthv1.Node, effect berthv1.Taint_Effect) iter.Seq[*berthv1.Taint] {
	return func(yield func(*berthv1.Taint) bool) {
		for t := range taintsOf(n) {
			if t.GetEffect() != effect || slices.ContainsFunc(s.tolerations, func(x toleration) bool { return x.tolerates(t) }) {
				continue
			}
			if !yield(t) {
				return
			}
		}
	}
}

// avoids reports whether a node is a last resort, for example because of an avoid taint or an
// architecture without a weight.
func (s *staticChecks) avoids(n *berthv1.Node) bool {
	if s.machine.Avoids(n) || len(s.weightedArchs) > 0 && !slices.Contains(s.weightedArchs, n.GetArch()) {
		return true
	}
	for range s.untolerated(n, berthv1.Taint_avoid) {
		return true
	}
	return false
}

// formatTaint returns a taint as users write it: "dedicated=web".
func formatTaint(t *berthv1.Taint) string {
	return strings.TrimSuffix(t.GetKey()+"="+t.GetValue(), "=")
}
