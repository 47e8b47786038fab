package queuesim

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
)

// policy is a variant of the queue to simulate.
type policy struct {
	name                      string
	holds, fairShare, pastUse bool
}

var policies = []policy{{name: "fair-share", holds: true, fairShare: true}, {name: "fifo", holds: true}, {name: "greedy"}}

var pastUsePolicy = policy{name: "past-use", holds: true, fairShare: true, pastUse: true}

// Run simulates the same workload under three policies: "fair-share" and "fifo" are Berth's
// queue with and without fair share, and "greedy" starts every job that fits and holds nothing.
// With a half-life, "past-use" follows, which is "fair-share" with past use.
func Run(ctx context.Context, cfg Config) (*Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	jobs, err := generate(&cfg)
	if err != nil {
		return nil, err
	}
	result := &Result{Config: cfg}
	selected := policies
	if cfg.HalfLife > 0 {
		selected = slices.Concat(policies, []policy{pastUsePolicy})
	}
	for _, p := range selected {
		outcome, err := simulate(ctx, p, &cfg, jobs)
		if err != nil {
			return nil, err
		}
		result.Policies = append(result.Policies, outcome)
	}
	return result, nil
}

func simulate(ctx context.Context, p policy, cfg *Config, jobs []*job) (Outcome, error) {
	fleet, err := newFleet(cfg)
	if err != nil {
		return Outcome{}, err
	}
	epoch := time.Unix(0, 0)
	sim := simulator.Config{Now: epoch, Fleet: fleet, FairShare: p.fairShare, NoHolds: !p.holds}
	if p.pastUse {
		all := fleet.Capacity()
		held := queuepolicy.Amount{CPUMilli: float64(all.CPUMilli), MemoryMiB: float64(all.MemoryMiB), GPUMilli: float64(all.DevicesMilli["gpu"])}
		sim.Past = &queuepolicy.PastUse{HalfLife: cfg.HalfLife, Time: epoch}
		sim.Past.Charge(queuepolicy.Project{Name: namespace(0)}, "", "", held, epoch.Add(-cfg.PastUse), epoch)
	}
	for _, j := range jobs {
		sim.Jobs = append(sim.Jobs, simulator.Job{
			Namespace: j.Namespace, Priority: j.Priority, Submit: epoch.Add(j.submit), Asks: j.asks, Count: 1,
			Shape: strconv.Itoa(j.size), MaxRunTime: j.MaxRunTime, RunTime: j.runTime,
		})
	}
	started := map[*job]time.Duration{}
	err = simulator.Run(ctx, sim, func(s simulator.Start) bool {
		started[jobs[s.Job]] = s.Time.Sub(epoch)
		return true
	})
	if err != nil {
		return Outcome{}, err
	}
	return summarize(p.name, cfg, jobs, started), nil
}
