package owned

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// jobPrefix starts the name of every owned job. It lets Source skip other jobs without a lookup.
const jobPrefix = "berth-"

// Source adds the resources of a kind whose jobs, allocations, evaluations or deployments change.
// The jobs' names must start with "berth-".
func Source(store *state.Store, kind string) controller.Source[controller.Key] {
	return controllers.FeedOf(store, kind, []state.Table{state.TableJobs, state.TableAllocs, state.TableEvaluations, state.TableDeployments},
		func(c *state.Change, add func(controller.Key)) {
			name := JobOf(c)
			if !strings.HasPrefix(name, jobPrefix) {
				return
			}
			namespace := c.Namespace
			before, _ := c.Before().(*berthv1.Job)
			if owner, ok := strings.CutPrefix(cmp.Or(store.View().Job(namespace, name), before).GetOwner(), kind+"/"); ok {
				add(controller.Key{Namespace: namespace, Name: owner})
			}
		})
}

// JobOf returns the name of the job that a change concerns.
func JobOf(c *state.Change) string {
	if c.Table == state.TableAllocs {
		before, after := c.Allocs()
		if after.Exists() {
			return after.Job()
		}
		return before.Job()
	}
	switch item := cmp.Or(c.Item(), c.Before()).(type) {
	case *berthv1.Job:
		return item.GetName()
	case interface{ GetJob() string }:
		return item.GetJob()
	}
	return ""
}
