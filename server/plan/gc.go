package plan

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/berthd/berth/internal/delay"
	"github.com/berthd/berth/internal/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/state"
)

// purgeRetry is the retry interval for deleting a purged job.
const purgeRetry = 200 * time.Millisecond

// purge deletes a purged job and its allocations once its disks are no longer retained. A lost
// allocation on a registered node delays the deletion until the node reconnects or is removed.
func (l *Loop) purge(ctx context.Context, j *job, now time.Time) {
	spec := l.view.Job(j.key.namespace, j.key.name)
	if until, _ := l.view.DisksUntil(spec); now.Before(until) {
		return // left to the periodic collection
	}
	g := Garbage{Jobs: []*berthv1.JobRef{{Namespace: j.key.namespace, Job: j.key.name, SpecRevision: spec.GetSpecRevision()}}}
	for a := range l.view.AllocsByJob(j.key.namespace, j.key.name) {
		if !a.Collectable(l.nodes[a.GetNodeId()] != nil) {
			return
		}
		g.Allocs = append(g.Allocs, a.GetId())
	}
	l.inFlight++
	go func() { l.deliver(ctx, &proposal{entry: &entry{}, err: proposeGarbage(ctx, l.cfg.Proposer, now, g)}) }()
	l.schedule(j, now.Add(purgeRetry), berthv1.Evaluation_timer)
}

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

// proposeGarbage commits the deletions, one log entry at a time.
func proposeGarbage(ctx context.Context, p Proposer, now time.Time, garbage Garbage) error {
	for _, command := range garbage.Facts() {
		result, err := p.Propose(ctx, fsm.NewEntry(now, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Collected{Collected: command}
		}))
		if err = cmp.Or(err, result.Err); err != nil {
			return err
		}
	}
	return nil
}

// CollectGarbage deletes expired objects. The zero Keep selects the default retention.
func CollectGarbage(ctx context.Context, store *state.Store, p Proposer, keep Keep) (Garbage, error) {
	now := time.Now()
	garbage := FindGarbage(store.View(), now, keep.withDefaults())
	if err := proposeGarbage(ctx, p, now, garbage); err != nil {
		return Garbage{}, err
	}
	return garbage, nil
}

// noRetention is the retention for a collection that an operator requests.
var noRetention = Keep{Job: -1, Alloc: -1, Evaluation: -1, Node: -1, Versions: 10}

// CollectGarbageNow deletes all finished objects, regardless of age.
func CollectGarbageNow(ctx context.Context, store *state.Store, p Proposer) (Garbage, error) {
	return CollectGarbage(ctx, store, p, noRetention)
}
