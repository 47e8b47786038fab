package project

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMissingDefaultLimitsAreReported(t *testing.T) {
	store := state.New()
	for i, step := range []struct {
		write    func(*state.Tx)
		problems int
	}{
		{func(tx *state.Tx) { tx.PutAuthority(&berthv1.Authority{}) }, 0},
		{func(tx *state.Tx) { tx.PutAuthority(&berthv1.Authority{EnforceAuth: true}) }, 1},
		{func(tx *state.Tx) { tx.PutResource(&berthv1.Resource{Kind: "default_limits", Name: "default"}) }, 0},
	} {
		store.Update(uint64(i+1), time.Now(), step.write)
		report := &feature.Report{View: store.View()}
		if findMissingLimits(report); len(report.Problems) != step.problems {
			t.Errorf("step %d: %v", i, report.Problems)
		}
	}
}
