package job

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPlanShowsTotals(t *testing.T) {
	for want, g := range map[string]*berthv1.GroupOutcome{
		"2 of 2 placed": {Wanted: 2, Placed: 2, Totals: &berthv1.RolloutTotals{Added: 2}},
		"4 to replace (first step: 1 of 1 placed, 1 stopped)": {Wanted: 1, Placed: 1, Stopped: 1, Totals: &berthv1.RolloutTotals{Replaced: 4}},
	} {
		if got := formatPlanned(g); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
