// Package victim selects the cheapest set of allocations to preempt. It only compares costs. The
// caller chooses the candidates and tests whether a set frees enough resources.
package victim

import (
	"cmp"
	"math"
	"slices"
)

// Candidate is an allocation, or a whole gang, that may be preempted.
type Candidate struct {
	Priority uint32
	// Gang identifies the candidate's gang, whose members are preempted together. It is empty if
	// the candidate is not in a gang.
	Gang string
	// Losses is the number of allocations that stop if the candidate is preempted.
	Losses int
	// Weight is the size of the candidate's resources as one number.
	Weight uint64
	// Created is the revision at which the candidate was created.
	Created uint64
	// Frees is the amount of resources that preempting the candidate releases.
	Frees Amounts
}

// Amounts holds the resource totals that rule out most victim sets without a fit test.
type Amounts struct{ Milli, Memory, Devices uint64 }

// Cost orders victim sets. Fields are compared in the order of their declaration.
type Cost struct {
	// LastResort marks a set on a penalised node.
	LastResort bool
	// Highest is the highest priority among the victims.
	Highest uint32
	// Sum is the sum of the priorities of all allocations that stop, and Lost is their number.
	Sum  uint64
	Lost int
	// Taken is the number of candidates in the set, and Freed is the sum of their weights.
	Taken int
	Freed uint64
	// Oldest is the creation revision of the oldest victim. A later revision is cheaper.
	Oldest uint64
}

// Compare returns a negative number if c is cheaper than o. Adding a victim never makes a
// set cheaper.
func (c *Cost) Compare(o *Cost) int {
	if c.LastResort != o.LastResort {
		if o.LastResort {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(c.Highest, o.Highest), cmp.Compare(c.Sum, o.Sum), cmp.Compare(c.Lost, o.Lost),
		cmp.Compare(c.Taken, o.Taken), cmp.Compare(c.Freed, o.Freed), cmp.Compare(o.Oldest, c.Oldest))
}

// CostOf returns the cost of the candidates whose indexes are in set. The losses of a gang
// count once.
func CostOf(candidates []Candidate, set []int) Cost {
	cost := Cost{Oldest: math.MaxUint64}
	for k, i := range set {
		c := &candidates[i]
		cost.Highest, cost.Oldest = max(cost.Highest, c.Priority), min(cost.Oldest, c.Created)
		cost.Taken++
		cost.Freed += c.Weight
		if c.Gang != "" && slices.ContainsFunc(set[:k], func(o int) bool { return candidates[o].Gang == c.Gang }) {
			continue
		}
		cost.Lost += c.Losses
		cost.Sum += uint64(c.Losses) * uint64(c.Priority)
	}
	return cost
}
