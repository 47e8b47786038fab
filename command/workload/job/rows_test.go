package job

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Later evaluations cover only the remaining instances, but the row reports the totals.
func TestRowCountsAllEvaluations(t *testing.T) {
	r := &rowJob{Job: "web"}
	for _, step := range []struct {
		status         berthv1.Evaluation_Status
		wanted, placed uint32
		result         string
		all            uint32 // total placed so far, of 5
	}{
		{berthv1.Evaluation_blocked, 5, 2, "not placed", 2},
		{berthv1.Evaluation_blocked, 3, 1, "not placed", 3},
		{berthv1.Evaluation_complete, 2, 2, "placed", 5},
	} {
		r.handle(&berthv1.Evaluation{Status: step.status, Groups: []*berthv1.GroupOutcome{{Group: "g", Wanted: step.wanted, Placed: step.placed}}})
		if r.Result != step.result || r.Placed != step.all || r.Wanted != 5 {
			t.Errorf("%s, %d of %d; want %s, %d of 5", r.Result, r.Placed, r.Wanted, step.result, step.all)
		}
	}
}
