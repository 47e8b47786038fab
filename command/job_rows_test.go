package command

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A row that waits is looked at again for what was left, and counts all of it.
func TestRowsCountAllLooks(t *testing.T) {
	r := &rowJob{Job: "web"}
	for _, look := range []struct {
		status         berthv1.Evaluation_Status
		wanted, placed uint32
		result         string
		all            uint32 // placed by then, of 5
	}{
		{berthv1.Evaluation_blocked, 5, 2, "not placed", 2},
		{berthv1.Evaluation_blocked, 3, 1, "not placed", 3},
		{berthv1.Evaluation_complete, 2, 2, "placed", 5},
	} {
		r.handle(&berthv1.Evaluation{Status: look.status, Groups: []*berthv1.GroupOutcome{{Group: "g", Wanted: look.wanted, Placed: look.placed}}})
		if r.Result != look.result || r.Placed != look.all || r.Wanted != 5 {
			t.Errorf("%s, %d of %d; want %s, %d of 5", r.Result, r.Placed, r.Wanted, look.result, look.all)
		}
	}
}
