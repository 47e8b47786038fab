package agent

import (
	"context"
	"fmt"
	"sync"

	"github.com/berthd/berth/agent/internal/fleet/condition"
	"github.com/berthd/berth/agent/internal/vm/overcommit"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *Agent) newMemoryGovernor() *overcommit.Governor {
	return overcommit.New(overcommit.Config{
		Root: a.cfg.Root, DataDir: a.cfg.DataDir, Node: a.node.Load, Submit: a.telemetry.Submit, Log: a.log,
		Policy: func() *berthv1.NodePoolPolicy { return fleetkind.PoolPolicy(a.resources.Get, a.cfg.Pool) },
	})
}

// runMemoryGovernor manages the memory of overcommitted VMs until ctx is cancelled.
func (a *Agent) runMemoryGovernor(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.resources.Source(fleetkind.NodePool.Name)(ctx, func(controller.Key) { a.memory.Wake() }) })
	controller.Supervise(ctx, a.log, "vm-memory", func(ctx context.Context) error { a.memory.Run(ctx, a.runner); return nil })
}

func (a *Agent) checkMemoryShortage(*berthv1.NodeCondition) (r condition.Result) {
	if m := a.memory.Latest(); m.GetShortageMib() > 0 {
		r = condition.Failed("overcommitted VMs use %s more than the node can spare", bytesize.Format(m.GetShortageMib()<<20))
		r.Evidence = []string{fmt.Sprintf("%s available; tasks wait for memory %d%% of the time", bytesize.Format(m.GetAvailableMib()<<20), m.GetStallPercent())}
	}
	return r
}
