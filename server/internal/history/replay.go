package history

import (
	"context"
	"time"

	"github.com/berthd/berth/internal/history/historykind"
	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/replay"
)

// replayTimeout bounds the work of a replay.
const replayTimeout = 10 * time.Minute

// ReplayHistory implements berthv1.HistoryServiceServer. A server computes one replay at a time, on one core.
func (s *Service) ReplayHistory(ctx context.Context, q *berthv1.ReplayHistoryRequest) (*berthv1.HistoryReplay, error) {
	p, err := periodOf(q.GetSince(), q.GetUntil())
	if err != nil {
		return nil, err
	}
	j, err := s.synced()
	if err != nil {
		return nil, err
	}
	if !s.replaying.CompareAndSwap(false, true) {
		return nil, problem.New(problem.Exhausted, "", "server %s is computing another replay", s.cfg.Name).WithRemedy("try again when it has finished")
	}
	defer s.replaying.Store(false)
	tooSlow := problem.New(problem.Exhausted, "since", "the replay takes more than %.0f minutes", replayTimeout.Minutes()).WithRemedy("select a shorter period")
	ctx, cancel := context.WithTimeoutCause(ctx, replayTimeout, tooSlow)
	defer cancel()

	now, view := time.Now().Round(0), s.Store.View()
	if p.until = min(p.until, now.UnixNano()); q.GetSince() == nil {
		p.since = p.until - int64(defaultPeriod)
	}
	result, err := replay.Run(ctx, replay.Request{
		Journal: j, View: view, Since: time.Unix(0, p.since), Until: time.Unix(0, p.until), Change: q,
		PastUse: func(at time.Time, halfLife time.Duration) (*queuepolicy.PastUse, error) {
			return extendPastUse(ctx, j, view, &queuepolicy.PastUse{HalfLife: halfLife, Time: at.Add(-pastHalfLives * halfLife)}, at, now)
		},
	})
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	} else if err != nil {
		return nil, err
	}
	p.since = result.GetSince().AsTime().UnixNano()
	result.Extent = extentOf(j, journal.Jobs, p)
	result.Prices = historykind.Prices.Spec(view.Resource(historykind.Prices.Ref("", historykind.Prices.FixedName)))
	for _, outcome := range []*berthv1.ReplayOutcome{result.GetRecorded(), result.GetUnchanged(), result.GetChanged()} {
		for _, row := range outcome.GetProjects() {
			setReplayCost(row, result.GetPrices())
		}
		if outcome != nil {
			setReplayCost(outcome.GetTotal(), result.GetPrices())
		}
	}
	return result, nil
}

func setReplayCost(row *berthv1.ReplayRow, prices *berthv1.Prices) {
	priced := &berthv1.UsageRow{CpuHours: row.GetCpuHours(), MemoryGibHours: row.GetMemoryGibHours(), GpuHours: row.GetGpuHours()}
	setCost(priced, prices)
	row.Cost = priced.Cost
}
