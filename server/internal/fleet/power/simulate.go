package power

import (
	"context"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
)

// simulate plays a scenario on a check of view, and undoes it.
func simulate(ctx context.Context, check *plan.Check, view *state.View, s scenario) (forecast, error) {
	defer check.Mark()()
	f := forecast{used: map[string]bool{}}
	first := starting(view, s.on)
	for _, n := range s.drain {
		first.Drain = append(first.Drain, n.GetId())
	}
	drained, err := check.Apply(ctx, first)
	if err != nil {
		return f, err
	}
	if f.stuck = harm(view, drained); f.stuck != "" {
		return f, nil
	}
	second := starting(view, s.back)
	second.Waiting = true
	queued, err := check.Apply(ctx, second)
	if err != nil {
		return f, err
	}
	for _, r := range queued.Restarts {
		f.used[r.Alloc.GetNodeId()] = true
	}
	for _, c := range queued.Casualties {
		if c.Cause != simulator.PerNode {
			f.waiting++
		}
		if c.Cause == simulator.NoMatch {
			f.hopeless++
		}
	}
	if s.margin {
		f.lost, err = shortage(ctx, check)
	}
	return f, err
}

// starting returns the hypothesis that hosts are in service. A node that the state lacks is a machine to borrow.
func starting(view *state.View, hosts []*berthv1.Node) (h plan.Hypothesis) {
	for _, n := range hosts {
		if view.Node(n.GetId()) != nil {
			h.Wake = append(h.Wake, n.GetId())
		} else {
			h.Add = append(h.Add, plan.NewNodes{Node: n})
		}
	}
	return h
}

// harm returns how a drain would interrupt or strand an allocation, or "".
func harm(view *state.View, drain *simulator.Outcome) string {
	for a, reason := range plan.DrainHarm(view, drain) {
		return label(a) + " cannot move: " + reason
	}
	return ""
}

// shortage returns need.lost.
func shortage(ctx context.Context, check *plan.Check) (lost int, err error) {
	var each [][]string
	for _, n := range check.Hosts() {
		each = append(each, []string{n.GetId()})
	}
	outcomes, err := check.FailEach(ctx, each)
	for _, o := range outcomes {
		for _, c := range o.Casualties {
			if c.Expected && (c.Cause.Fixable() || c.Cause == simulator.NoMatch) { // a sleeping host may match
				lost++
			}
		}
	}
	return lost, err
}

func label(a *berthv1.Alloc) string { return a.GetNamespace() + "/" + a.Name() }

func isVM(view *state.View, a *berthv1.Alloc) bool {
	return persist.HasVM(view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).GroupNamed(a.GetGroup()))
}
