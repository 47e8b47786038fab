// Package margin is the admission of growth against the failure margin: the capacity that a node pool needs to
// restart the work of any one host. A change that makes the loss of a host strand more instances gets a warning. A
// pool with keep_failure_margin refuses it.
//
// Only requests pass through admission. The plan loop does not, so recovery from a failure can always use the margin.
// Work that starts later counts from the moment it is admitted.
package margin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// Operations are those that Guard.Admit applies to.
const Operations = feature.OpSubmit | feature.OpRevert | feature.OpLaunch | feature.OpScale | feature.OpAutoscale

// Guard admits growth. It is safe for concurrent use.
type Guard struct {
	Store *state.Store
	// Pending returns the jobs and volumes that controllers have yet to write for stored resources.
	Pending func(*state.View) plan.Hypothesis
	// Measured has the use of overcommitted memory. It may be nil.
	Measured *telemetry.Store

	live ledgers
	room room
}

// ledgers keeps the pools that refuse apart from those that warn, so that neither waits for the other's simulations.
type ledgers struct{ refusing, warning ledger }

// rehearsalKey is the key of a rehearsal's own ledgers in its memo.
var rehearsalKey = &berthv1.NodePoolPolicy{}

// change is growth on its way through admission.
type change struct {
	job *berthv1.Job
	// volumes are those of the job that do not exist yet.
	volumes []*berthv1.Volume
	// start is the allocation of a stopped VM that starts, or "" if the job is written.
	start  string
	dryRun bool
	// refusable is set if a pool that the job may use keeps its margin. A change that restores data is still accepted.
	refusable, restores bool
	// repeats is set if a controller asks again after a refusal.
	repeats bool
	// view returns the current state.
	view  func() *state.View
	guard *Guard
}

// Admit is the admission step.
func (g *Guard) Admit(ctx context.Context, s *feature.Submission) error {
	c := change{
		job: s.Job, volumes: s.Volumes, dryRun: s.DryRun, view: g.Store.View, guard: g, repeats: s.Op == feature.OpAutoscale,
		refusable: keepsMargin(s.View, s.Job.GetNodePool()), restores: s.Restores || s.Op == feature.OpSubmit && s.Job.GetRestore() != nil,
	}
	// Batch work ends by itself, and a controller has no reader for a warning.
	if s.Job.IsParent() || !c.refusable && (isBatch(s.Job) || c.repeats) || !grows(cmp.Or(s.Stored(), s.Unwritten), s.Job) {
		return nil
	}
	all := &g.live
	if r := s.Rehearsal; r != nil {
		if r.Memo[rehearsalKey] == nil {
			r.Memo[rehearsalKey] = &ledgers{}
		}
		all, c.dryRun, c.view = r.Memo[rehearsalKey].(*ledgers), false, func() *state.View { return s.View }
	}
	l := all.of(c)
	switch {
	case c.refusable:
	case c.dryRun && s.Owner == "": // a user has asked for a prediction, so it is neither estimated nor skipped
		l = new(ledger)
	case s.Rehearsal == nil && g.room.covers(s.View, c): // a rehearsal places nothing, so its hosts look free
		return nil
	}
	warning, err := c.answer(l.check(ctx, c))
	if warning != "" {
		s.Warnings = append(s.Warnings, warning)
	}
	return err
}

// AdmitStart checks the start of a stopped VM. repeats is set if the caller is a controller.
func (g *Guard) AdmitStart(ctx context.Context, a *berthv1.Alloc, repeats bool) (warning string, _ error) {
	view := g.Store.View()
	job := view.Job(a.GetNamespace(), a.GetJob())
	c := change{job: job, start: a.GetId(), refusable: keepsMargin(view, job.GetNodePool()), repeats: repeats, view: g.Store.View, guard: g}
	if !a.Stopped() || repeats && !c.refusable {
		return "", nil
	}
	return c.answer(g.live.of(c).check(ctx, c))
}

func (all *ledgers) of(c change) *ledger {
	if c.refusable {
		return &all.refusing
	}
	return &all.warning
}

// answer turns the result of a check into a warning or a refusal.
func (c change) answer(h *harm, err error) (warning string, _ error) {
	switch {
	case err != nil && c.refusable && !c.restores:
		return "", err
	case err != nil:
		return problem.From(err).Reason, nil
	case h == nil:
	case h.refused && !c.restores:
		return "", h.refusal(c.job)
	case h.host != "":
		return h.String() + "; see berth capacity", nil
	}
	return "", nil
}

// keepsMargin reports whether a pool, or for the name "all" any pool, has keep_failure_margin.
func keepsMargin(view *state.View, pool string) bool {
	if pool != scheduler.AllPools {
		return fleetkind.PoolPolicy(view.Resource, pool).GetKeepFailureMargin()
	}
	for r := range view.Resources(fleetkind.NodePool.Name, "") {
		if fleetkind.NodePool.Spec(r).GetKeepFailureMargin() {
			return true
		}
	}
	return false
}

func poolName(pool string) string { return cmp.Or(pool, "default") }

// harm is what a change does to the margin. It names no workload, because any tenant may read it.
type harm struct {
	pool string
	// host is one whose loss would strand more instances. It is "" if the job cannot start now, and so could take the
	// margin whenever it does.
	host string
	// waits is why the job cannot start now.
	waits   *simulator.Casualty
	refused bool
	// floor is the lowest priority of the pool's services, if the change is a batch job.
	floor uint32
}

func (h *harm) String() string {
	if h.host == "" {
		return fmt.Sprintf("the work cannot start now, and could use up the failure margin of node pool %q later: %s", h.pool, h.waits.Detail)
	}
	return fmt.Sprintf("with this change, node pool %q lacks the capacity to restart all work if host %s fails", h.pool, h.host)
}

func (h *harm) refusal(job *berthv1.Job) error {
	remedy := "request less, stop other work, or ask an operator to add a host or to unset keep_failure_margin in the node_pool"
	if h.waits != nil && h.waits.Cause == simulator.OverQuota {
		remedy = "request less, stop other work, or ask an operator to raise the quota"
	}
	if isBatch(job) && h.floor > 1 {
		remedy = fmt.Sprintf("use a priority below %d and no disruption budget, so that a failure can preempt the job; or %s", h.floor, remedy)
	}
	return problem.New(problem.Exhausted, "", "%s", h.String()).WithRemedy("%s", remedy)
}
