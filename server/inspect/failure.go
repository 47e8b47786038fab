package inspect

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/server/internal/core/plan"
)

// PredictFailure returns what would happen to the work of nodes that failed at the same time.
func PredictFailure(ctx context.Context, view *View, now time.Time, nodeIDs ...string) (*simulator.Outcome, error) {
	return plan.NewCheck(view, now).Recover(true).Fail(ctx, nodeIDs...)
}
