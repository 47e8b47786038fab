package spiffe

import (
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// CheckNameReuse refuses to create a namespace while certificates of a deleted one with that name may be valid.
// An ID contains only the name, so verifiers would take the old namespace's workloads for the new one's.
func CheckNameReuse(view *state.View, name string, now time.Time) error {
	deleted, ca := view.DeletedNamespace(name), view.Variable(fsm.DefaultNamespace, variableName)
	if deleted == nil || ca == nil || view.Namespace(name) != nil {
		return nil
	}
	if free := deleted.GetDeleteTime().AsTime().Add(berthv1.MaxIdentityTTL); now.Before(free) {
		return problem.New(problem.Conflict, "name", "a namespace %q was deleted recently, and its workload certificates may still be valid", name).
			WithRemedy("choose another name, or wait until %s", free.UTC().Format(time.RFC3339))
	}
	return nil
}
