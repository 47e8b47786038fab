// Package autoscale chooses the counts of groups that have scaling targets or schedules.
//
// The decision is a pure function of an observation and the memory of earlier ones (decide.go). The
// controller gathers observations from the state, the leader's telemetry and Prometheus, and commits
// changes in place, without a job version. Its memory is not replicated: a new leader may scale up
// immediately, but waits a whole window before it scales down. Package api runs it.
//
// Requests and concurrency are means over 15 s, and include queued requests and those that get status 503, but not
// those above a rate limit. A request that an instance refuses counts as if it had lasted as long as the others,
// which at most doubles the concurrency. In the mesh, the callers' sidecars report the load; calls from a peered
// cluster or from a namespace that the service_policy does not allow are not counted. A silent sidecar makes the
// measurement missing for up to 10 minutes.
//
// A group with min = 0 keeps one instance if nothing could wake it, if its service is exported, during a rollout,
// while none of its instances is ready and while a metric is missing. A new version of an idle job starts one
// instance. During a rollout, added instances run the stable version until promotion. A job that violates its
// namespace's limits does not scale up. Fixed addresses and per_instance volumes must suffice for the largest max.
package autoscale

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

const (
	// interval is the time between the decisions for a group.
	interval = 2 * time.Second
	// Large groups wait longer, because each decision reads all their allocations.
	intervalPerInstance = time.Millisecond
	maxInterval         = 15 * time.Second
	workers             = 8 // concurrent writes share log syncs
)

// Config configures an Autoscaler.
type Config struct {
	Store     *state.Store
	Telemetry *telemetry.Store
	// Scale commits the counts in an event. It fails with a conflict if job is outdated.
	Scale func(ctx context.Context, job *berthv1.Job, event *berthv1.ScalingEvent) error
	// Decrypt returns a variable with its items, or nil for a nil variable.
	Decrypt func(*state.View, *berthv1.Variable) (*berthv1.Variable, error)
	Log     *slog.Logger
}

// Autoscaler scales groups while Run is running. It implements prometheus.Collector.
type Autoscaler struct {
	cfg    Config
	routes routeCache

	mu        sync.Mutex
	groups    map[telemetry.Group]*tracked
	byService map[telemetry.Service][]telemetry.Group
}

// tracked is the state of one group.
type tracked struct {
	// Only the group's reconciliation uses these.
	created, specRevision uint64
	calendar              *Calendar
	services              []string
	memory                memory

	// Autoscaler.mu guards these.
	query    queryResult
	decision *berthv1.ScalingDecision
	changes  float64
}

// New returns an Autoscaler.
func New(cfg Config) *Autoscaler {
	return &Autoscaler{cfg: cfg, groups: map[telemetry.Group]*tracked{}, byService: map[telemetry.Service][]telemetry.Group{}}
}

// Run scales groups until ctx is cancelled, and then discards its memory.
func (a *Autoscaler) Run(ctx context.Context) {
	queries := &controller.Controller[telemetry.Group]{Name: "scaling-queries", Log: a.cfg.Log, Workers: queryWorkers, Reconcile: a.runQuery}
	feed := controllers.Feed[telemetry.Group]{Store: a.cfg.Store, Tables: []state.Table{state.TableJobs}, All: addAllGroups, Changed: addChangedGroups}
	decisions := &controller.Controller[telemetry.Group]{
		Name: "autoscaler", Log: a.cfg.Log, Workers: workers, MaxBackoff: maxInterval,
		Sources: []controller.Source[telemetry.Group]{feed.Run, a.watchDemand},
		Reconcile: func(ctx context.Context, key telemetry.Group) (time.Duration, error) {
			return a.reconcile(ctx, key, queries.Add)
		},
	}
	var wg sync.WaitGroup
	wg.Go(func() { queries.Run(ctx) })
	decisions.Run(ctx)
	wg.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	clear(a.groups)
	clear(a.byService)
}

func addGroups(job *berthv1.Job, add func(telemetry.Group)) {
	for _, g := range job.GetGroups() {
		if g.Autoscaled() {
			add(telemetry.Group{Namespace: job.GetNamespace(), Job: job.GetName(), Name: g.GetName()})
		}
	}
}

func addAllGroups(view *state.View, add func(telemetry.Group)) {
	for job := range view.Jobs("", "") {
		addGroups(job, add)
	}
}

// addChangedGroups omits removed groups, which their own timers reconcile.
func addChangedGroups(c *state.Change, add func(telemetry.Group)) {
	before, _ := c.Before().(*berthv1.Job)
	after, _ := c.Item().(*berthv1.Job)
	sameTurn := func(a, b *berthv1.Group) bool { return a.Resting() == b.Resting() }
	if before.GetSpecRevision() != after.GetSpecRevision() || !slices.EqualFunc(before.GetGroups(), after.GetGroups(), sameTurn) {
		addGroups(after, add)
	}
}

// watchDemand adds the groups of a service that needs an instance now.
func (a *Autoscaler) watchDemand(ctx context.Context, add func(telemetry.Group)) {
	a.cfg.Telemetry.WatchDemand(ctx, func(service telemetry.Service) {
		a.mu.Lock()
		defer a.mu.Unlock()
		for _, key := range a.byService[service] {
			add(key)
		}
	})
}

// autoscaledGroup returns a nil group unless it is autoscaled and its job is not stopped. A group that rests in a time
// share keeps its count for its next turn.
func autoscaledGroup(view *state.View, key telemetry.Group) (*berthv1.Job, *berthv1.Group) {
	job := view.Job(key.Namespace, key.Job)
	if g := job.GroupNamed(key.Name); g.Autoscaled() && !job.GetStopped() && !g.Resting() {
		return job, g
	}
	return job, nil
}

// track brings a group's state up to date with its spec, and reports whether the spec is new. It
// deletes the state if g is nil.
func (a *Autoscaler) track(key telemetry.Group, job *berthv1.Job, g *berthv1.Group) (t *tracked, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if t = a.groups[key]; t != nil {
		if g != nil && t.specRevision == job.GetSpecRevision() {
			return t, false
		}
		for _, name := range t.services {
			service := telemetry.Service{Namespace: key.Namespace, Name: name}
			if a.byService[service] = slices.DeleteFunc(a.byService[service], func(k telemetry.Group) bool { return k == key }); len(a.byService[service]) == 0 {
				delete(a.byService, service)
			}
		}
	}
	if g == nil {
		delete(a.groups, key)
		return nil, false
	}
	if t == nil || t.created != job.GetCreateRevision() {
		t = &tracked{created: job.GetCreateRevision()}
		a.groups[key] = t
	}
	t.specRevision, t.services = job.GetSpecRevision(), serviceNames(g)
	for _, name := range t.services {
		service := telemetry.Service{Namespace: key.Namespace, Name: name}
		a.byService[service] = append(a.byService[service], key)
	}
	return t, true
}

func (a *Autoscaler) reconcile(ctx context.Context, key telemetry.Group, startQuery func(telemetry.Group)) (time.Duration, error) {
	view, now := a.cfg.Store.View(), time.Now()
	job, g := autoscaledGroup(view, key)
	t, changed := a.track(key, job, g)
	if t == nil {
		return 0, nil
	}
	if changed {
		t.calendar = NewCalendar(g.GetScaling())
		startQuery(key)
	}
	o := a.observe(view, job, g, t, now)
	var d decision
	d, t.memory = decide(o, t.memory)
	status := describe(o, d)
	var err error
	scales := d.count != g.GetCount() || status.GetStandby() != g.DesiredStandby()
	if scales {
		err = a.cfg.Scale(ctx, job, &berthv1.ScalingEvent{
			Group: key.Name, Count: d.count, StandbyCount: d.standby, Reason: d.reason, Automatic: true, Inputs: status.GetInputs(),
		})
	}
	if problem.Is(err, problem.Conflict) {
		return time.Millisecond, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if t.decision = status; err != nil {
		status.Count, status.Standby, status.Refused = g.GetCount(), g.DesiredStandby(), clip(err)
	} else if scales {
		t.changes++
		t.memory.expected[0] = d.count
	}
	return min(interval+time.Duration(d.count)*intervalPerInstance, maxInterval), err
}

// describe returns a decision as the API shows it.
func describe(o observation, d decision) *berthv1.ScalingDecision {
	status := &berthv1.ScalingDecision{
		Group: o.group.GetName(), Time: timestamppb.New(o.now), Count: d.count, Standby: o.group.GetScaling().GetStandby(),
		Min: o.bounds.Min, Max: o.bounds.Max, Schedule: o.bounds.Schedule, Reason: d.reason, AtMax: d.atMax,
	}
	if d.standby != nil {
		status.Standby = *d.standby
	}
	for _, m := range o.measurements {
		status.Inputs = append(status.Inputs, m.ScalingInput)
		status.MetricsMissing = status.MetricsMissing || m.GetMissing() != ""
	}
	return status
}

// Decisions returns the latest decisions for a job's groups. The caller must not modify them.
func (a *Autoscaler) Decisions(job *berthv1.Job) (decisions []*berthv1.ScalingDecision) {
	a.mu.Lock()
	defer a.mu.Unlock()
	addGroups(job, func(key telemetry.Group) {
		if t := a.groups[key]; t != nil && t.decision != nil && !job.GetStopped() {
			decisions = append(decisions, t.decision)
		}
	})
	return decisions
}
