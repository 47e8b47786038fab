package agent

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/berthd/berth/agent/internal/fleet/telemetry"
	"github.com/berthd/berth/agent/internal/workload/besteffort"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// newGovernor returns the governor of best-effort work. It needs the runner.
func (a *Agent) newGovernor() *besteffort.Governor {
	cgroups := sync.OnceValues(func() (*cgroup.Host, error) { return cgroup.Probe("") })
	cfg := besteffort.Config{
		Runner: a.runner.BestEffort(), Node: a.node.Load, Submit: a.telemetry.Submit, Log: a.log,
		Resctrl: filepath.Join(a.cfg.Root, "sys/fs/resctrl", fmt.Sprintf("berth-%.8s", a.NodeID())),
		Policy: func() *berthv1.BestEffortPolicy {
			return fleetkind.PoolPolicy(a.resources.Get, a.cfg.Pool).GetBestEffort()
		},
		Threads: func(task string) ([]int, error) {
			host, err := cgroups()
			if err != nil {
				return nil, err
			}
			return host.Group(task).Threads()
		},
	}
	if a.cfg.Root == "/" { // any other root describes simulated hardware
		cfg.Host = telemetry.ReadHost
	}
	return besteffort.New(cfg)
}

// runGovernor runs the governor until ctx is cancelled.
func (a *Agent) runGovernor(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		a.resources.Source(fleetkind.NodePool.Name)(ctx, func(controller.Key) { a.governor.PolicyChanged() })
	})
	controller.Supervise(ctx, a.log, "best-effort", func(ctx context.Context) error { a.governor.Run(ctx); return nil })
}
