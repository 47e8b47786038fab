package vm

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/feature"
)

// changeGrace is how long a VM may take to be created, started, stopped or updated. Its job reports faults meanwhile.
const changeGrace = 30 * time.Minute

var health = feature.HealthSource{Kinds: []string{resource.VM.Name}, Find: func(_ context.Context, r *feature.Report) {
	r.Unready(resource.VM.About(), func(res *berthv1.Resource, p *feature.Problem) {
		p.NextStep = feature.Command("vm status", p.Namespace, p.Name)
		switch text(res.GetStatus().GetDetails(), "state") {
		case berthv1.VMFailed:
			p.Summary = "has failed"
		case berthv1.VMUnknown:
			p.Summary, p.Critical, p.Settling = "has an unknown state", true, false
		case berthv1.VMWaiting:
			p.Summary, p.Critical = "is waiting for a host", true
		default:
			p.Settling = p.Settling || r.Within(p.Since, changeGrace) || r.Within(res.GetCreateTime().AsTime(), changeGrace)
		}
	})
}}
