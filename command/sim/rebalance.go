package sim

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/sim/vm"
)

// Rebalance holds the fields of a rebalance_policy that affect a replay.
type Rebalance struct {
	Goals              []string
	MaxMoves, MaxNodes uint32
	Period, Cooldown   time.Duration
}

// DefaultRebalance returns the defaults of a rebalance_policy.
func DefaultRebalance() Rebalance {
	p := &berthv1.RebalancePolicy{}
	jobspec.ApplyDefaults(p)
	return Rebalance{MaxMoves: p.GetMaxMoves(), MaxNodes: p.GetMaxNodes(), Period: p.GetPeriod().AsDuration(), Cooldown: p.GetCooldown().AsDuration()}
}

func (r Rebalance) policy() *berthv1.RebalancePolicy {
	return &berthv1.RebalancePolicy{Goals: r.Goals, MaxMoves: r.MaxMoves, MaxNodes: r.MaxNodes, Period: durationpb.New(r.Period), Cooldown: durationpb.New(r.Cooldown)}
}

func (o *Replay) checkRebalance() error {
	switch r := o.Rebalance; {
	case len(r.Goals) == 0:
		return nil
	case o.Trace != "azure" && o.Trace != "huawei" || o.Policy != "berth":
		return problem.New(problem.Invalid, "-rebalance", "rebalancing needs a VM trace and the policy berth").WithRemedy("use -trace azure or -trace huawei, without -policy")
	case slices.Contains(r.Goals, berthv1.GoalLoad):
		return problem.New(problem.Invalid, "-rebalance", "the traces contain no measured load").WithRemedy("use the goals waiting and consolidate")
	case o.Trace == "huawei" && slices.Contains(r.Goals, berthv1.GoalConsolidate):
		return problem.New(problem.Invalid, "-rebalance", "no VM of the huawei trace exits, so there is nothing to consolidate").WithRemedy("use the goal waiting")
	case r.MaxMoves < 1 || r.MaxMoves > 1000:
		return problem.New(problem.Invalid, "-max-moves", "must be from 1 to 1000, got %d", r.MaxMoves)
	case r.MaxNodes < 1 || r.MaxNodes > 32:
		return problem.New(problem.Invalid, "-max-nodes", "must be from 1 to 32, got %d", r.MaxNodes)
	}
	return fleetkind.RebalancePolicy.Validate(o.Rebalance.policy())
}

func printGain(out Output, g *vm.Gain, err error) error {
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(g)
	}
	out.printf("%d VMs on %d hosts\n", g.Machines, g.Hosts)
	t := newTable(1, "REBALANCING", "VMS NOT PLACED", "VCPUS NOT PLACED", "EMPTY HOSTS", "CPU", "VIOLATIONS")
	for i, o := range []vm.Outcome{g.Without, g.With} {
		t.Add([]string{"off", "on"}[i], o.Unplaced, o.UnplacedCPUs, fmt.Sprintf("%.1f", o.EmptyHosts), percent(o.CPUPercent, 2), o.Violations)
	}
	out.table(t, "cost: %s, %.0f GiB of memory copied, at most %d per VM\n", ui.Count(g.Moves, "move"), float64(g.MovedMiB)/1024, g.MostMoves)
	if g.Moves == 0 {
		return nil
	}
	moves := float64(g.Moves)
	out.printf("gain per move: %+.2f VMs and %+.2f vCPUs placed", float64(g.Without.Unplaced-g.With.Unplaced)/moves, float64(g.Without.UnplacedCPUs-g.With.UnplacedCPUs)/moves)
	if g.Hours > 0 {
		out.printf(", %+.2f hours of an empty host", (g.With.EmptyHosts-g.Without.EmptyHosts)*float64(g.Hours)/moves)
	}
	out.printf("\n")
	return nil
}
