package metal

import (
	"context"

	"github.com/berthd/berth/server/internal/core/feature"
)

// health reports quarantined machines. The alarms of BMCs are conditions of their nodes.
var health = feature.HealthSource{Find: func(_ context.Context, r *feature.Report) {
	for m := range r.View.Machines("") {
		p := feature.Problem{Kind: "machine", Name: m.GetName(), NextStep: "berth machine status " + m.GetName()}
		if cause := m.GetFenceBlocked(); cause != "" {
			p.Check, p.Summary, p.Cause = "fencing", "cannot be fenced", cause
			r.Add(p)
		}
		if q := m.GetQuarantine(); q != nil {
			p.Check, p.Summary, p.Cause, p.Since = "quarantine", "is quarantined", q.GetStage()+": "+q.GetProblem().GetReason(), q.GetTime().AsTime()
			r.Add(p)
		}
	}
}}
