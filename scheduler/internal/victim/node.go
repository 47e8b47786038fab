package victim

import (
	"cmp"
	"math/bits"
	"slices"
)

// Limits of the exact search on one node. Beyond them the search is greedy: the result is
// still minimal, but another set may be cheaper.
const (
	maxExactCandidates = 10
	maxExactTries      = 256
)

// Node is the search for the victims of one instance on one node.
type Node struct {
	// Candidates are sorted by ascending priority. Preempting all of them makes the instance fit,
	// and every sufficient set includes a candidate of the highest priority.
	Candidates []Candidate
	// Lacking is the minimum amount of resources that the victims must free.
	Lacking Amounts
	// FitsWithout reports whether the instance fits once the given candidates have exited.
	FitsWithout func(set []int) bool
}

// Cheapest returns the indexes of the cheapest sufficient set.
func (n *Node) Cheapest() []int {
	if set := n.single(); set != nil {
		return set
	}
	if len(n.Candidates) <= maxExactCandidates {
		if set := n.exact(); set != nil {
			return set
		}
	}
	cheap := n.greedy(cmp.Compare[int])
	large := n.greedy(func(a, b int) int { return cmp.Compare(n.Candidates[b].Weight, n.Candidates[a].Weight) })
	if a, b := CostOf(n.Candidates, cheap), CostOf(n.Candidates, large); b.Compare(&a) < 0 {
		return large
	}
	return cheap
}

// single tries each candidate of the highest priority that is not in a gang. If one suffices,
// no larger set can be cheaper.
func (n *Node) single() []int {
	var sets [][]int
	highest := n.Candidates[len(n.Candidates)-1].Priority
	for i := range n.Candidates {
		if c := &n.Candidates[i]; c.Priority == highest && c.Losses == 1 && n.freesEnough([]int{i}) {
			sets = append(sets, []int{i})
		}
	}
	return n.firstFit(sets)
}

// exact tries all subsets. It returns nil if none of the maxExactTries cheapest fits.
func (n *Node) exact() []int {
	var sets [][]int
	for mask := uint(1); mask < 1<<len(n.Candidates); mask++ {
		var set []int
		for rest := mask; rest != 0; rest &= rest - 1 {
			set = append(set, bits.TrailingZeros(rest))
		}
		if n.freesEnough(set) {
			sets = append(sets, set)
		}
	}
	return n.firstFit(sets)
}

// firstFit returns the cheapest of the sets that passes the fit test.
func (n *Node) firstFit(sets [][]int) []int {
	costs := make([]Cost, len(sets))
	for i := range sets {
		costs[i] = CostOf(n.Candidates, sets[i])
	}
	order := indexes(len(sets))
	slices.SortFunc(order, func(a, b int) int { return cmp.Or(costs[a].Compare(&costs[b]), slices.Compare(sets[a], sets[b])) })
	for _, i := range order[:min(len(order), maxExactTries)] {
		if n.FitsWithout(sets[i]) {
			return sets[i]
		}
	}
	return nil
}

func (n *Node) freesEnough(set []int) bool {
	var sum Amounts
	for _, i := range set {
		frees := &n.Candidates[i].Frees
		sum = Amounts{sum.Milli + frees.Milli, sum.Memory + frees.Memory, sum.Devices + frees.Devices}
	}
	return sum.Milli >= n.Lacking.Milli && sum.Memory >= n.Lacking.Memory && sum.Devices >= n.Lacking.Devices
}

func (n *Node) suffices(set []int) bool { return n.freesEnough(set) && n.FitsWithout(set) }

// greedy takes the shortest sufficient prefix of the candidates in the given order. It then
// spares every victim that is not needed, the most expensive first.
func (n *Node) greedy(compare func(a, b int) int) []int {
	order := indexes(len(n.Candidates))
	slices.SortStableFunc(order, compare)
	length := 1
	for length < len(order) && !n.suffices(order[:length]) {
		length++
	}
	set := slices.Clone(order[:length])
	slices.Sort(set)
	for k := len(set) - 1; k >= 0; k-- {
		if rest := slices.Delete(slices.Clone(set), k, k+1); n.suffices(rest) {
			set = rest
		}
	}
	return set
}

func indexes(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}
