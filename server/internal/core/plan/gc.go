package plan

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan/internal/gc"
	"github.com/berthd/berth/server/internal/core/state"
)

// collectPeriodically deletes expired objects until ctx is cancelled. It shares nothing with the Loop,
// which sees the deletions as changes of the state.
func collectPeriodically(ctx context.Context, c Config, log *slog.Logger) {
	for c.Tuning.Collect >= 0 && delay.Sleep(ctx, max(c.Tuning.Collect, time.Millisecond)) == nil {
		_ = panics.Catch(log, panics.Scheduler, func() { // Catch logs the panic
			if _, err := CollectGarbage(ctx, c.Store, c.Proposer, c.Tuning.Keep); err != nil && ctx.Err() == nil {
				log.Warn("garbage collection failed; retrying later", "error", err)
			}
		})
	}
}

// deletions returns the log entries that delete garbage.
func deletions(g gc.Garbage, now time.Time) (entries []*berthv1.LogEntry) {
	for _, command := range g.Facts() {
		entries = append(entries, fsm.NewEntry(now, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_Collected{Collected: command} }))
	}
	return entries
}

// CollectGarbage deletes expired objects. The zero Keep selects the default retention.
func CollectGarbage(ctx context.Context, store *state.Store, p Proposer, keep gc.Keep) (gc.Garbage, error) {
	now := time.Now()
	garbage := gc.Find(store.View(), now, keep.WithDefaults())
	result, err := commit(ctx, p, deletions(garbage, now))
	if err = cmp.Or(err, result.Err); err != nil {
		return gc.Garbage{}, err
	}
	return garbage, nil
}

// CollectGarbageNow deletes all finished objects, regardless of age.
func CollectGarbageNow(ctx context.Context, store *state.Store, p Proposer) (gc.Garbage, error) {
	return CollectGarbage(ctx, store, p, gc.Keep{Job: -1, Alloc: -1, Evaluation: -1, Node: -1, Versions: 10})
}
