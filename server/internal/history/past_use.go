package history

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

const (
	// pastHalfLives is how far back past use is read. What is older weighs less than 0.1 %.
	pastHalfLives = 10
	// Past use is updated this often in a half-life, and at least every maxPastInterval.
	updatesPerHalfLife = 60
	maxPastInterval    = time.Minute
)

// pastMeter derives the past use for the queue's order from the journal (docs/develop/design/scheduling.md).
type pastMeter struct {
	past *queuepolicy.PastUse
	// gaps and damaged describe the journal that past was read from.
	gaps    []journal.Span
	damaged time.Time
}

// update returns the past use until now. It reads only the time since its previous call, unless the half-life has
// changed, the clock was set back, or older records have been copied or lost.
func (m *pastMeter) update(ctx context.Context, j *journal.Journal, view *state.View, halfLife time.Duration, now time.Time) (*queuepolicy.PastUse, error) {
	status, last := j.Status(), m.past
	gaps := status.Spans.Gaps()
	if last == nil || last.HalfLife != halfLife || now.Before(last.Time) || !slices.Equal(gaps, m.gaps) || !status.Damaged.Equal(m.damaged) {
		last = &queuepolicy.PastUse{HalfLife: halfLife, Time: now.Add(-pastHalfLives * halfLife)}
	}
	next, err := extendPastUse(ctx, j, view, last, now, now)
	if err == nil {
		*m = pastMeter{next, gaps, status.Damaged}
	}
	return next, err
}

// extendPastUse returns the past use until a time, given that until an earlier one.
func extendPastUse(ctx context.Context, j *journal.Journal, view *state.View, last *queuepolicy.PastUse, until, now time.Time) (*queuepolicy.PastUse, error) {
	next, r := last.Decayed(until), reader{view: view}
	w := &sweep{period: period{since: last.Time.UnixNano(), until: until.UnixNano()}, now: now.UnixNano()}
	w.charge = func(h *berthv1.Holdings_Holding, revision uint64, held time.Duration) {
		if h.GetKind() != recorder.KindJob || r.former(h.GetNamespace(), h.GetNamespaceId(), revision) {
			return
		}
		end := time.Unix(0, min(w.clock, w.until))
		amount := queuepolicy.Amount{CPUMilli: float64(h.GetCpuMilli()), MemoryMiB: float64(h.GetMemoryMib()), GPUMilli: float64(h.GetGpuMilli())}
		next.Charge(queuepolicy.Project{Name: h.GetNamespace(), ID: h.GetNamespaceId()}, h.GetUserId(), h.GetUserName(), amount, end.Add(-held), end)
	}
	if err := w.run(ctx, j); err != nil {
		return nil, err
	}
	return next, nil
}

// PastUseFeature declares the leader's loop that passes past use to the scheduler through publish.
func (s *Service) PastUseFeature(publish func(context.Context, *queuepolicy.PastUse) error) feature.Feature {
	run := func(ctx context.Context) {
		defer s.pastUseErr.Store(nil)
		var meter pastMeter
		(&controller.Controller[struct{}]{
			Name: "past-use", Log: s.log, Sources: []controller.Source[struct{}]{controllers.OnChange(s.Store, state.TableConfig)},
			Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
				again, err := s.publishPastUse(ctx, &meter, publish)
				s.pastUseErr.Store(&err)
				return again, err
			},
		}).Run(ctx)
	}
	return feature.Feature{Loops: map[string]func(context.Context){"past-use": run}, Health: feature.HealthSource{Find: s.findPastUseProblem}}
}

func (s *Service) publishPastUse(ctx context.Context, m *pastMeter, publish func(context.Context, *queuepolicy.PastUse) error) (again time.Duration, _ error) {
	halfLife := s.Store.View().SchedulerConfig().EffectiveHalfLife()
	if halfLife == 0 {
		*m = pastMeter{}
		return 0, nil
	}
	now := time.Now().Round(0) // the journal has no monotonic times
	j, err := s.synced()
	if err != nil {
		return 0, err
	}
	past, err := m.update(ctx, j, s.Store.View(), halfLife, now)
	if err != nil {
		return 0, err
	}
	return min(halfLife/updatesPerHalfLife, maxPastInterval), publish(ctx, past)
}

func (s *Service) findPastUseProblem(_ context.Context, r *feature.Report) {
	if err := s.pastUseErr.Load(); err != nil && *err != nil {
		r.Add(feature.Problem{
			Kind: "server", Name: s.cfg.Name, Check: "past-use", Summary: "cannot update the past use that orders the queue", Cause: (*err).Error(),
			NextStep: "repair the server's history, or run berth operator scheduler set -half-life 0",
		})
	}
}
