package plan

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/plan/internal/drain"
	"github.com/berthd/berth/server/internal/core/plan/internal/gc"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// Proposer commits log entries. When Propose returns, the Store has applied the entry.
type Proposer interface {
	Propose(ctx context.Context, entry *berthv1.LogEntry) (fsm.Result, error)
	// Enqueue proposes an entry after those of earlier calls, and returns once its position in the
	// log is fixed. outcome waits like Propose and must be called once.
	Enqueue(ctx context.Context, entry *berthv1.LogEntry) (outcome func() (fsm.Result, error))
}

// Config configures a Loop.
type Config struct {
	Store    *state.Store
	Proposer Proposer
	Logger   *slog.Logger
	// External receives the work for external schedulers. It may be nil.
	External External
	// NewID returns the UUIDs for evaluations and the base IDs for allocations. Default: random
	// UUIDs.
	NewID  func() string
	Tuning Tuning
	// Listening returns the time since which this server has been able to receive heartbeats
	// without interruption. It may be nil.
	Listening func() time.Time
	// Telemetry provides the traffic of canaries and the load of nodes. It may be nil.
	Telemetry *telemetry.Store
	// AdmitRevert returns the version of an automatic revert as it may be stored, or refuses it. It
	// must not block, and returns nil, nil while the result is pending. It may be nil.
	AdmitRevert func(*berthv1.Job) (*berthv1.Job, error)
}

// Tuning limits the loop's work. Zero values select the defaults.
type Tuning struct {
	// Flying is the maximum number of log entries in flight, apart from maxTurnsInFlight. Default: 16.
	Flying int
	// Aloft is the maximum number of instances in flight for jobs that are past their first slice.
	// It bounds how long a new job waits for the log. First slices may exceed it by up to Round
	// instances. Aloft must be at least Round. Default: 2048.
	Aloft int
	// Slice is the number of instances placed for one job before the next job runs. Similar jobs
	// choose the same nodes in turn, so with small slices each entry has many instances on few
	// nodes. Default: 64.
	Slice int
	// Round is the number of instances placed before the loop processes results and changes.
	// Default: 1024.
	Round int
	// Debounce delays an evaluation after an allocation change. The delay is Debounce times the
	// job's number of allocations, in whole milliseconds and up to one second. Default: 10 us.
	Debounce time.Duration
	// Collect is the garbage collection interval. A negative value disables it. Default: 1 min.
	Collect time.Duration
	// Keep holds the retention periods.
	Keep gc.Keep
}

func (t Tuning) withDefaults() Tuning {
	t.Flying, t.Aloft = cmp.Or(t.Flying, 16), cmp.Or(t.Aloft, 2048)
	t.Slice, t.Round = cmp.Or(t.Slice, 64), cmp.Or(t.Round, 1024)
	t.Debounce, t.Collect = cmp.Or(t.Debounce, 10*time.Microsecond), cmp.Or(t.Collect, time.Minute)
	return t
}

// maxDebounce limits the debounce delay.
const maxDebounce = time.Second

// Loop schedules jobs for one term of leadership. Only the goroutine of Run accesses its state.
type Loop struct {
	cfg   Config
	log   *slog.Logger
	fleet *scheduler.Fleet
	view  *state.View // the revision that fleet and jobs reflect
	// changes is a buffer for applyChanges.
	changes []state.Change
	nodes   map[string]*berthv1.Node

	jobs      map[jobKey]*job
	ready     readyQueue
	unvisited []*job // jobs not yet evaluated in this term; visited when the loop is idle
	timers    timers
	system    map[*job]struct{}
	demand    demand // device requests of all jobs
	paused    bool
	quotas    quotas
	caps      userCaps
	// reserveAt is when the next reservation starts or ends.
	reserveAt time.Time

	// reconcile is reconcile.Reconcile, except in tests.
	reconcile func(reconcile.Input) reconcile.Result

	queueState
	addressState
	// occupancy lists the candidates for preemption.
	occupancy *occupancy

	// pending holds the placements that are not in the view yet.
	pending map[rows.ID]pendingAlloc
	// resizing holds the new grants that are not in the view yet, by allocation ID.
	resizing map[string]*resize

	// These parts own their state, and have no access to the Loop.
	pipeline     pipeline
	inbox        inbox
	offers       offers
	drains       *drain.Tracker
	outages      outageMonitor
	recovery     recovery
	explanations explanationCache
	stats        counters
}

// queueState is the part of a Loop that decides which blocked job gets freed capacity.
type queueState struct {
	blocked *queue.Queue
	// dirtyNodes and dirtyQuotas hold the nodes and namespaces in which a blocked job may now fit.
	// See wake.go.
	dirtyNodes, dirtyQuotas map[string]*change
	// testsLeft is set if the loop should offer the dirty nodes and quotas again without waiting.
	testsLeft bool
	// yielded holds the jobs that joined the queue without having failed to fit.
	yielded map[*job]struct{}
	// awaited holds the jobs to evaluate before the next offer, which waits until awaitUntil at most. See turns.go.
	awaited    map[*job]struct{}
	awaitUntil time.Time
	// head is the job that capacity is held for, or nil. See head.go.
	head *head
	// claims holds the claims by node.
	claims map[string][]*claim
	// volumeJobs holds the jobs that may be waiting for volumes. See volumes.go.
	volumeJobs map[jobKey]bool
	// claimants holds the jobs that have claims.
	claimants map[*job]struct{}
	// tick counts the changes that free capacity or quota.
	tick uint64
	// epoch counts the changes that affect which jobs could fit in an empty cluster.
	epoch uint64
	// lastSeq and lastWake are the last values of job.seq and job.wakeOrder.
	lastSeq, lastWake uint64
}

func newQueueState() queueState {
	return queueState{
		blocked: queue.New(), dirtyNodes: map[string]*change{}, dirtyQuotas: map[string]*change{}, yielded: map[*job]struct{}{},
		claims: map[string][]*claim{}, volumeJobs: map[jobKey]bool{}, claimants: map[*job]struct{}{}, awaited: map[*job]struct{}{}, epoch: 1,
	}
}

// New returns a Loop. Run starts it.
func New(cfg Config) *Loop {
	cfg.Tuning = cfg.Tuning.withDefaults()
	if cfg.NewID == nil {
		cfg.NewID = uuid.NewString
	}
	if cfg.External == nil {
		cfg.External = noopExternal{}
	}
	l := &Loop{
		cfg: cfg, log: cfg.Logger, pending: map[rows.ID]pendingAlloc{}, resizing: map[string]*resize{}, reconcile: reconcile.Reconcile,
		pipeline:     pipeline{proposer: cfg.Proposer, completed: make(chan *proposal, cfg.Tuning.Flying+maxTurnsInFlight)},
		inbox:        inbox{requests: make(chan *request), done: make(chan struct{})},
		offers:       offers{external: cfg.External},
		outages:      outageMonitor{log: cfg.Logger, listening: cfg.Listening},
		recovery:     recovery{log: cfg.Logger, failures: map[jobKey]*failure{}, failedNodes: map[string]uint64{}},
		explanations: explanationCache{entries: map[string]cachedExplanation{}, refreshes: rate.NewLimiter(refreshRate, refreshBurst)},
	}
	l.outages.reset(time.Now())
	return l
}

// Run schedules jobs until ctx is cancelled, then waits for the proposals in flight.
func (l *Loop) Run(ctx context.Context) error {
	defer close(l.inbox.done)
	defer func() {
		for ; l.pipeline.inFlight > 0; l.pipeline.inFlight-- {
			<-l.pipeline.completed
		}
	}()
	var collector sync.WaitGroup
	defer collector.Wait()
	collector.Go(func() { collectPeriodically(ctx, l.cfg, l.log) })
	for ctx.Err() == nil {
		if err := panics.Catch(l.log, panics.Scheduler, func() { l.run(ctx) }); err != nil {
			l.recoverFrom(ctx, err)
		}
	}
	return ctx.Err()
}

// run builds the loop's state, and schedules jobs until ctx is cancelled.
func (l *Loop) run(ctx context.Context) {
	l.load(l.cfg.Store.View())
	for g := range l.view.StagedGangs() {
		l.pipeline.drop = append(l.pipeline.drop, g.GetGang()) // staged by the previous leader, or before a panic
	}
	for ctx.Err() == nil {
		l.step(ctx)
	}
}

// step runs one round, and then waits if there is no more work.
func (l *Loop) step(ctx context.Context) {
	watch := l.cfg.Store.Watch(state.Topic{Table: state.TableAny})
	defer watch.Close()
	l.catchUp(time.Now())
	l.checkDrains(ctx, time.Now())
	l.round(ctx, time.Now())
	if !l.hasWork() {
		l.idle(ctx, watch)
	}
}

// checkDrains carries out the drain tracker's decisions.
func (l *Loop) checkDrains(ctx context.Context, now time.Time) {
	evaluate, complete := l.drains.Check(l.view, now)
	for _, j := range evaluate {
		l.schedule(l.job(j.Namespace, j.Name), now, berthv1.Evaluation_node_changed)
	}
	for _, c := range complete {
		l.pipeline.propose(ctx, nil, func() { l.drains.Recheck(c.GetNodeIds()[0]) }, fsm.NewEntry(now, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: c}
		}))
	}
}

// idle blocks until there is work.
func (l *Loop) idle(ctx context.Context, watch *state.Watch) {
	l.fleet.CatchUp() // update the indexes while idle
	var due <-chan time.Time
	at, ok := l.timers.next()
	for _, other := range [...]time.Time{l.reserveAt, l.awaitUntil} {
		if !other.IsZero() && (!ok || other.Before(at)) {
			at, ok = other, true
		}
	}
	if ok {
		t := time.NewTimer(time.Until(at))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-ctx.Done():
	case <-watch.C:
	case <-due:
	case p := <-l.pipeline.completed:
		l.finishProposal(p)
	case r := <-l.inbox.requests:
		l.inbox.deferred = append(l.inbox.deferred, r)
	}
}

// catchUp processes completed proposals, state changes and timers.
func (l *Loop) catchUp(now time.Time) {
	for len(l.pipeline.completed) > 0 {
		l.finishProposal(<-l.pipeline.completed)
	}
	l.applyChanges(now)
	l.settleAddresses(now)
	l.maintainPlans(now)
	for _, node := range l.outages.pace(now) {
		l.evaluateJobsOn(node, now)
	}
	if !l.reserveAt.IsZero() && !now.Before(l.reserveAt) {
		l.reserve(now)
	}
	l.releaseCappedHolds()
	l.maintainHead(now)
	l.wake(now)
	for _, j := range l.timers.due(now) {
		l.enqueue(j)
	}
}
