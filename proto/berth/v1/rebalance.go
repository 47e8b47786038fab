package berthv1

import "slices"

// The goals of a RebalancePolicy, in the order in which a round pursues them.
const (
	GoalLoad        = "load"
	GoalWaiting     = "waiting"
	GoalConsolidate = "consolidate"
)

// Has reports whether the policy has a goal.
func (x *RebalancePolicy) Has(goal string) bool { return slices.Contains(x.GetGoals(), goal) }

// Active reports whether the move has yet to finish.
func (x *RebalanceMove) Active() bool {
	return x.GetState() == RebalanceMove_pending || x.GetState() == RebalanceMove_moving
}
