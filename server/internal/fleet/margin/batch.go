package margin

import (
	"math"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
)

// floor is the priority below which every service of a pool can preempt.
type floor struct {
	priority uint32
	expires  time.Time
}

// floorOf returns the floor of the pool of a change. It is 0 if a service cannot preempt.
func (l *ledger) floorOf(view *state.View, c change) uint32 {
	pool, start := c.job.GetNodePool(), time.Now()
	if f := l.floors[pool]; start.Before(f.expires) {
		return f.priority
	}
	lowest, mayPreempt := uint32(math.MaxUint32), plan.Preemptors(view)
	for _, job := range slices.AppendSeq(l.unwritten(view, c).Jobs, view.Jobs("", "")) {
		shares := job.GetNodePool() == pool || job.GetNodePool() == scheduler.AllPools || pool == scheduler.AllPools
		if !shares || job.GetType() != berthv1.Job_service || job.GetStopped() {
			continue
		}
		lowest = min(lowest, job.GetPriority())
		if !mayPreempt(job) {
			lowest = 0
		}
	}
	l.floors[pool] = floor{lowest, time.Now().Add(reuseFactor * time.Since(start))}
	return lowest
}

// yields reports whether a batch job may use the margin and wait in the queue, because the services of a failed host
// would preempt it.
func yields(job *berthv1.Job, floor uint32) bool {
	return floor == math.MaxUint32 || !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		return !g.GetBestEffort() && (job.GetPriority() >= floor || g.GetDisruption() != nil)
	})
}
