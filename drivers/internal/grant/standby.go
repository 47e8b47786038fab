package grant

import (
	"context"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/problem"
)

// OnStandby returns the limits of a task on standby, or l if s is nil. The memory limit and the CPU
// quota stay, so that the task can answer a request before it is woken.
func OnStandby(l cgroup.Limits, s *drivers.Standby) cgroup.Limits {
	if s != nil {
		l.CPUMaxMilli, l.CPUHard = l.QuotaMilli(), false
		l.CPUs, l.CPUMilli = s.CPUs, uint64(max(s.CPUMilli, 1))
		l.SwapBytes, l.IOWeight = s.SwapBytes, cgroup.StandbyIOWeight
	}
	return l
}

// PageOut implements drivers.Pager for a task in a cgroup.
func PageOut(ctx context.Context, g *cgroup.Group, keep uint64) (r drivers.Residency, err error) {
	r.ResidentBytes, r.SwappedBytes, err = g.Residency()
	if err == nil && r.ResidentBytes > keep {
		if err = g.Reclaim(ctx.Done()); err == nil {
			r.ResidentBytes, r.SwappedBytes, err = g.Residency()
		}
	}
	if err != nil {
		return r, problem.New(problem.Unavailable, "", "paging out the task: %w", err)
	}
	return r, nil
}
