package fsm

import (
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rows"
)

// applyGang applies a plan atomically: all of its placements and changes, or none. A gang that
// spans several entries is staged until all of them have arrived, in any order. The gang is
// refused if a grant that it needs has been taken by then.
func (a *applier) applyGang(p *berthv1.Plan) error {
	placements, changes := p.GetPlacements(), p.GetChanges()
	if len(p.GetRows()) > 0 {
		decoded, err := rows.ToAllocs(p.GetRows())
		if err != nil {
			return problem.New(problem.Invalid, "plan.rows", "%w", err)
		}
		placements = slices.Concat(placements, decoded)
	}
	if name := p.GetGang(); name != "" {
		staged := a.StagedGang(name)
		next := &berthv1.StagedGang{Gang: name, Seen: staged.GetSeen() + 1,
			Placements: slices.Concat(staged.GetPlacements(), placements), Changes: slices.Concat(staged.GetChanges(), changes)}
		if next.GetSeen() < p.GetGangParts() {
			a.PutStagedGang(next)
			return nil
		}
		a.DeleteStagedGang(name)
		placements, changes = next.GetPlacements(), next.GetChanges()
		for i := range placements { // stored messages are immutable
			placements[i] = placements[i].ShallowCopy()
		}
	}
	a.placeAtomically(placements)
	if len(a.refused) == 0 {
		for _, c := range changes {
			a.changeAlloc(c)
		}
	}
	return nil
}

// dropGangs discards staged gangs that will never be complete.
func (a *applier) dropGangs(cmd *berthv1.GangsDropped) {
	for _, name := range cmd.GetGangs() {
		a.DeleteStagedGang(name)
	}
}
