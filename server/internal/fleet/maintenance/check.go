package maintenance

import (
	"context"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// check starts a cluster check of a node, and waits for its result. A check that could not run a test is no
// evidence of health, so it fails the step too.
func (r *run) check(ctx context.Context, n *berthv1.NodeMaintenance) outcome {
	name := "maintenance-" + r.runID(n)
	report, err := r.Check(ctx, name, n.GetName())
	switch {
	case err != nil:
		return unless(err)
	case report.GetEndTime() == nil:
		return waiting("cluster check %s", name)
	case report.GetState() != fleetkind.CheckPassed:
		return failing("cluster check %s did not pass: %s", name, report.GetMessage())
	}
	return outcome{}
}
