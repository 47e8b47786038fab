package replication

import (
	"context"
	"strings"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// The periods in which a replication that is not ready is still in a normal transition.
const (
	operationGrace  = 10 * time.Minute
	firstRoundGrace = time.Hour
	firstCopyGrace  = 24 * time.Hour
)

var health = feature.HealthSource{Kinds: []string{storagekind.Replication.Name}, Find: func(_ context.Context, r *feature.Report) {
	r.Unready(storagekind.Replication.About(), func(res *berthv1.Resource, p *feature.Problem) { describe(r, res, p) })
	for res := range r.View.Resources(storagekind.Replication.Name, "") {
		// A step that hangs does not update the status.
		if s := storagekind.ReplicationStatus(res); res.Ready() && late(s, storagekind.Replication.Spec(res).GetSchedule(), r.Now) {
			p := feature.About(res, "ready", "", "the copy is from "+s.GetCopyTime().AsTime().Format(time.RFC3339))
			describe(r, res, &p)
			r.Add(p)
		}
	}
}}

// describe completes the problem of a replication.
func describe(r *feature.Report, res *berthv1.Resource, p *feature.Problem) {
	s, lasted := storagekind.ReplicationStatus(res), r.Leading
	if !p.Since.IsZero() {
		lasted = r.Now.Sub(p.Since)
	}
	switch role := s.GetRole(); {
	case s.GetDiverged() && role != berthv1.RoleDiscarding:
		p.Summary, p.Critical, p.Settling = "has diverged from region "+s.GetPeer(), true, false
		p.Cause = strings.Join(append([]string{p.Cause}, s.GetWarnings()...), "; ")
	case role == berthv1.RoleDemoting || role == berthv1.RolePromoting || role == berthv1.RoleDiscarding:
		p.Summary, p.Critical, p.Settling = "is still "+role, role != berthv1.RoleDiscarding, lasted < operationGrace
	case late(s, storagekind.Replication.Spec(res).GetSchedule(), r.Now):
		p.Summary, p.Settling = "has a copy that is "+feature.Period(r.Now.Sub(s.GetCopyTime().AsTime()))+" old", false
	case s.GetReleased(): // the peer has yet to take over
		p.Settling = lasted < operationGrace
	case s.GetFirstCopy():
		p.Summary, p.Settling = "has no copy yet", lasted < firstRoundGrace || lasted < firstCopyGrace && (role == berthv1.RoleStandby || s.GetRound() != nil)
	case s.GetCopyId() == "":
		p.Summary = "has no copy"
	}
}
