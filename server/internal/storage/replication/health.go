package replication

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/feature"
)

// firstCopyGrace is how long the first copy may take.
const firstCopyGrace = 12 * time.Hour

// reasonFirstCopy is the reason of a replication that has no fault and no copy yet.
const reasonFirstCopy = "waiting for the first complete copy"

var health = feature.HealthSource{Kinds: []string{resource.Replication.Name}, Find: func(_ context.Context, r *feature.Report) {
	r.Unready(resource.Replication.About(), func(res *berthv1.Resource, p *feature.Problem) {
		switch s := resource.ReplicationStatus(res); {
		case s.GetDiverged():
			p.Summary = "has diverged from the other site"
		case res.GetStatus().GetReason() == reasonFirstCopy:
			p.Summary = "has no copy yet"
			p.Settling = p.Settling || r.Within(res.GetCreateTime().AsTime(), firstCopyGrace) || r.Within(p.Since, firstCopyGrace)
		case s.GetLate():
			p.Summary = "has an outdated copy"
		}
	})
}}
