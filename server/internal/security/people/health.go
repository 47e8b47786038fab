package people

import (
	"context"
	"time"

	"github.com/berthd/berth/server/internal/core/feature"
)

// outageGrace is how long rechecks may fail before that is a problem.
const outageGrace = time.Minute

// outage is a series of rechecks that have failed for at least one user.
type outage struct {
	since time.Time
	cause string
}

// recordOutage records the result of a recheck. Only the recheck's loop calls it.
func (s *Service) recordOutage(err error) {
	if err == nil {
		s.outage.Store(nil)
		return
	}
	o := &outage{time.Now(), err.Error()}
	if earlier := s.outage.Load(); earlier != nil {
		o.since = earlier.since
	}
	s.outage.Store(o)
}

func (s *Service) findProblems(_ context.Context, r *feature.Report) {
	if o := s.outage.Load(); o != nil {
		r.Add(feature.Problem{
			Kind: "cluster", Check: "directory", Since: o.since, Settling: r.Within(o.since, outageGrace),
			Summary: "cannot recheck its directory users, so removed ones keep their access", Cause: o.cause, NextStep: "check the directory, and auth.ldap on the leader",
		})
	}
}
