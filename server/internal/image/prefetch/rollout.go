package prefetch

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// Rollouts downloads the new images of each deployment to the nodes of its old instances, where the
// new instances are updated in place or most likely placed.
type Rollouts struct {
	Store *state.Store
	Log   *slog.Logger
	// Pull prefetches on the targets, and returns when all have finished or ctx is cancelled.
	Pull func(ctx context.Context, job *berthv1.Job, targets []Target)
}

// Run prefetches once for each deployment in progress, until ctx is cancelled. The leader calls it.
func (r Rollouts) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	started := map[string]context.CancelFunc{} // by deployment; the controller has one worker
	c := &controller.Controller[string]{Name: "prefetch", Log: r.Log}
	c.Reconcile = func(_ context.Context, id string) (time.Duration, error) {
		view := r.Store.View()
		d := view.Deployment(id)
		active := d != nil && d.Active()
		switch cancel := started[id]; {
		case !active && cancel != nil:
			cancel()
			delete(started, id)
		case active && cancel == nil:
			job := view.JobVersion(d.GetNamespace(), d.GetJob(), d.GetJobVersion())
			targets := rolloutTargets(view, job)
			pulling, cancel := context.WithCancel(ctx)
			if started[id] = cancel; len(targets) > 0 {
				wg.Go(func() { _ = panics.Catch(r.Log, panics.Controller, func() { r.Pull(pulling, job, targets) }) })
			}
		}
		return 0, nil
	}
	c.Sources = append(c.Sources, controllers.Feed[string]{
		Store: r.Store, Tables: []state.Table{state.TableDeployments},
		All: func(view *state.View, add func(string)) {
			for d := range view.Deployments("") {
				add(d.GetId())
			}
		},
		Changed: func(change *state.Change, add func(string)) {
			for _, item := range []any{change.Item(), change.Before()} {
				if d, _ := item.(*berthv1.Deployment); d != nil {
					add(d.GetId())
				}
			}
		},
	}.Run)
	c.Run(ctx)
}

// rolloutTargets returns the nodes with an instance whose images differ in a new version of its job.
func rolloutTargets(view *state.View, job *berthv1.Job) (targets []Target) {
	type source struct {
		group   string
		version uint64
	}
	type placement struct{ node, group string }
	reduced := map[string]*berthv1.Group{}
	for _, g := range job.GetGroups() {
		if pulled := Group(g); pulled != nil {
			reduced[g.GetName()] = pulled
		}
	}
	if len(reduced) == 0 {
		return nil
	}
	changed, seen, index := map[source]*berthv1.Group{}, map[placement]bool{}, map[string]int{}
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		from, at := source{row.Group(), row.JobVersion()}, placement{row.NodeID(), row.Group()}
		if !row.Wanted() || row.Terminal() || seen[at] || reduced[at.group] == nil {
			continue
		}
		if _, ok := changed[from]; !ok {
			var have []string
			for _, task := range view.JobVersion(job.GetNamespace(), job.GetName(), from.version).GroupNamed(from.group).GetTasks() {
				have = append(have, Images(task)...)
			}
			changed[from] = Group(reduced[from.group], have...)
		}
		g, node := changed[from], view.Node(at.node)
		if g == nil || Obstacle(node, g) != "" || !MayRun(node, job, job.GroupNamed(at.group)) {
			continue
		}
		seen[at] = true
		if _, ok := index[at.node]; !ok {
			index[at.node], targets = len(targets), append(targets, Target{Node: node})
		}
		targets[index[at.node]].Groups = append(targets[index[at.node]].Groups, g)
	}
	return targets
}
