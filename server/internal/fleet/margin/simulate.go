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

// wakeable returns the sleeping hosts that a pool powers on when its work or its margin needs them.
func wakeable(view *state.View) (ids []string) {
	for n := range view.Nodes("") {
		if n.GetStatus() == berthv1.Node_asleep && n.GetHold().GetPower().GetPhase() != berthv1.HostPower_failed {
			ids = append(ids, n.GetId())
		}
	}
	return ids
}

// unwritten returns the admitted work that holds no capacity in a state yet, and the hosts that would wake for it.
func (l *ledger) unwritten(view *state.View, c change) plan.Hypothesis {
	h := c.guard.Pending(view)
	h.Waiting, h.Wake = true, wakeable(view)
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
func judge(ctx context.Context, view *state.View, base plan.Hypothesis, c change, standIns []*berthv1.Job) (*harm, error) {
	check, added := plan.NewCheck(view, time.Now()).Measure(c.guard.Measured), plan.Hypothesis{}
	if _, err := check.Apply(ctx, base); err != nil {
		return nil, err
	}
	c.addTo(&added)
	added.Jobs = append(added.Jobs, standIns...)
	regression, err := check.Worsens(ctx, added, c.refusable)
	if err != nil {
		return nil, err
	}
	var worst *harm
	for _, host := range regression.Hosts {
		node := view.Node(host.NodeID)
		h := &harm{pool: poolName(node.GetPool()), host: node.GetName(), refused: keepsMargin(view, node.GetPool())}
		if h.refused {
			return h, nil
		}
		worst = cmp.Or(worst, h)
	}
	if waiting := firstWaiting(regression.Change, added.Jobs, c); waiting != nil && (c.refusable || len(standIns) > 0) {
		return &harm{pool: poolName(c.job.GetNodePool()), waits: waiting.Detail, refused: c.refusable}, nil
	}
	return worst, nil
}

// firstWaiting returns an instance of the added work that does not start, or nil.
func firstWaiting(o *simulator.Outcome, jobs []*berthv1.Job, c change) *simulator.Casualty {
	added := map[promiseKey]bool{{namespace: c.job.GetNamespace(), job: c.job.GetName()}: true}
	for _, job := range jobs {
		added[promiseKey{namespace: job.GetNamespace(), job: job.GetName()}] = true
	}
	for i, casualty := range o.Casualties {
		if added[promiseKey{namespace: casualty.Alloc.GetNamespace(), job: casualty.Alloc.GetJob()}] {
			return &o.Casualties[i]
		}
	}
	return nil
}
