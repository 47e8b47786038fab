package margin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

// standInPrefix starts the names of stand-ins. No user's job can have it.
const standInPrefix = "~stand-in-"

// addTo adds a change to a hypothesis, in place of any other version of its job.
func (c change) addTo(h *plan.Hypothesis) {
	if c.start != "" {
		h.Start = append(h.Start, c.start)
		return
	}
	namespace := c.job.GetNamespace()
	h.Jobs = slices.DeleteFunc(h.Jobs, func(job *berthv1.Job) bool {
		return job.GetNamespace() == namespace && job.GetName() == c.job.GetName()
	})
	h.Volumes = slices.DeleteFunc(h.Volumes, func(v *berthv1.Volume) bool {
		return v.GetNamespace() == namespace && slices.ContainsFunc(c.volumes, func(own *berthv1.Volume) bool { return own.GetName() == v.GetName() })
	})
	h.Jobs, h.Volumes = append(h.Jobs, startingNow(c.job)), append(h.Volumes, c.volumes...)
}

// unwritten returns the admitted work that holds no capacity in a state yet, and the hosts that would wake for it.
func (l *ledger) unwritten(view *state.View, c change) plan.Hypothesis {
	h := c.guard.Pending(view)
	h.Waiting, h.Wake = true, capacity.Wakeable(view)
	for job := range view.Jobs("", "") {
		if waitsByChoice(job) && !job.IsParent() && !job.GetStopped() && job.GetStatus() == berthv1.Job_pending && keepsMargin(view, job.GetNodePool()) {
			h.Jobs = append(h.Jobs, startingNow(job))
		}
	}
	for d := range view.Deployments("") {
		job := view.Job(d.GetNamespace(), d.GetJob())
		rolling := d.GetStatus() == berthv1.Deployment_running || d.GetStatus() == berthv1.Deployment_paused
		listed := func(other *berthv1.Job) bool {
			return other.GetNamespace() == job.GetNamespace() && other.GetName() == job.GetName()
		}
		if rolling && job.GetVersion() > 1 && !job.GetStopped() && !slices.ContainsFunc(h.Jobs, listed) {
			h.Jobs = append(h.Jobs, startingNow(job))
		}
	}
	for _, p := range slices.SortedFunc(maps.Values(l.promises), func(a, b promise) int { return a.expires.Compare(b.expires) }) {
		p.addTo(&h)
	}
	return h
}

// bounded omits the jobs past maxUnwritten. A stored one then counts only with the instances that wait in the queue.
func bounded(h plan.Hypothesis) plan.Hypothesis {
	left := maxUnwritten
	h.Jobs = slices.DeleteFunc(h.Jobs, func(job *berthv1.Job) bool {
		n := capacity.Instances(job)
		if n > min(left, maxInstances) {
			return true
		}
		left -= n
		return false
	})
	return h
}

// standIns returns a job for each unit of credit.
func (l *ledger) standIns() (jobs []*berthv1.Job) {
	for _, shape := range slices.Sorted(maps.Keys(l.credits)) {
		for range l.credits[shape].left {
			job := proto.CloneOf(l.credits[shape].standIn)
			job.Name = fmt.Sprint(standInPrefix, len(jobs))
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// judge returns the harm that a change and the stand-ins do to a state with the work of base, or nil.
func judge(ctx context.Context, view *state.View, base plan.Hypothesis, c change, standIns []*berthv1.Job, allHosts bool) (*harm, error) {
	if err := ctx.Err(); err != nil { // the request has ended while it waited
		return nil, err
	}
	check, added := plan.NewCheck(view, time.Now()).Measure(c.guard.Measured).Recover(true), plan.Hypothesis{}
	if _, err := check.Apply(ctx, base); err != nil {
		return nil, err
	}
	c.addTo(&added)
	added.Jobs = append(added.Jobs, standIns...)
	regression, err := check.Worsens(ctx, added, allHosts)
	if err != nil {
		return nil, err
	}
	var worst *harm
	for _, host := range regression.Hosts {
		node := view.Node(host.NodeID)
		h := &harm{pool: poolName(node.GetPool()), host: node.GetName(), refused: c.refusable && keepsMargin(view, node.GetPool())}
		if h.refused {
			return h, nil
		}
		worst = cmp.Or(worst, h)
	}
	if waiting := firstWaiting(regression.Change, added.Jobs, c); waiting != nil && (c.refusable || len(standIns) > 0) {
		return &harm{pool: poolName(c.job.GetNodePool()), waits: waiting, refused: c.refusable}, nil
	}
	return worst, nil
}

// firstWaiting returns an instance of the added work that does not start, or nil. Spare and best-effort instances may
// wait, because a restart preempts them.
func firstWaiting(o *simulator.Outcome, jobs []*berthv1.Job, c change) *simulator.Casualty {
	added := map[promiseKey]*berthv1.Job{{namespace: c.job.GetNamespace(), job: c.job.GetName()}: c.job}
	for _, job := range jobs {
		added[promiseKey{namespace: job.GetNamespace(), job: job.GetName()}] = job
	}
	for i, casualty := range o.Casualties {
		a := casualty.Alloc
		job := added[promiseKey{namespace: a.GetNamespace(), job: a.GetJob()}]
		sibling := job == c.job && c.start != "" && a.GetId() != c.start // it waited before this start
		if job != nil && !sibling && (casualty.Expected || !a.GetStandby() && !job.GroupNamed(a.GetGroup()).GetBestEffort()) {
			return &o.Casualties[i]
		}
	}
	return nil
}
