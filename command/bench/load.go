package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"golang.org/x/sync/errgroup"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

// measureLoad submits all jobs concurrently and measures until all allocations are running.
func (r *run) measureLoad(ctx context.Context, group *errgroup.Group, leader *server.Server) (*Result, error) {
	heap := heapAfterGC()
	stopProfile, err := profile(r.plane.CPUProfile, "")
	if err != nil {
		return nil, err
	}
	before, began := r.cpu(), time.Now()
	stats := leader.Stats()
	stopSmall := r.submitSmall(ctx, group)
	if err := r.submit(ctx); err != nil {
		return nil, err
	}
	r.logf("submitted %d jobs in %.1f s", r.plane.Jobs, time.Since(began).Seconds())
	if err := r.placed.wait(ctx, r.plane.Allocs); err != nil {
		return nil, fmt.Errorf("waiting for allocations to be durable (%d of %d): %w", r.placed.count(), r.plane.Allocs, err)
	}
	seconds, durable := r.placed.last().Sub(began).Seconds(), r.cpu()
	stopSmall()
	r.logf("%d allocations durable after %.1f s", r.plane.Allocs, seconds)
	if err := r.waitRunning(ctx); err != nil {
		return nil, err
	}
	settled := time.Since(began).Seconds()
	after, cpu := leader.Stats(), r.cpu()
	if err := stopProfile(); err != nil {
		return nil, fmt.Errorf("stopping the CPU profile: %w", err)
	}
	usage, err := memoryOf(os.Getpid())
	if err != nil {
		return nil, err
	}
	n := float64(r.plane.Allocs)
	perAlloc := func(d time.Duration) float64 { return float64(d.Microseconds()) / n }
	busy := durable.servers - before.servers + durable.agents - before.agents
	return &Result{
		AllocsPerCPUSecond: n / busy.Seconds(), CPUsUsed: busy.Seconds() / seconds,
		Servers: r.plane.Servers, Nodes: r.plane.Nodes, Jobs: r.plane.Jobs, Allocs: r.plane.Allocs, CPUs: runtime.NumCPU(),
		Seconds: seconds, AllocsPerSecond: n / seconds, JobsPerSecond: float64(r.plane.Jobs) / seconds, SettledSeconds: settled,
		CPUPerAlloc: perAlloc(cpu.servers - before.servers), PlacedCPUPerAlloc: perAlloc(durable.servers - before.servers), AgentsCPUPerAlloc: perAlloc(cpu.agents - before.agents),
		SubmitToDurable: r.placed.quantiles(), SubmitToAgent: r.arrived.quantiles(),
		SmallDurable: r.small.quantiles(), SmallJobs: r.small.count(), SmallLegs: r.legs.result(smallPrefix),
		LogBytesPerAlloc: float64(after.LogBytes-stats.LogBytes) / n, Syncs: after.LogAppends - stats.LogAppends,
		HeapBytesPerAlloc: float64(heapAfterGC()-heap) / n / float64(r.plane.Servers), RSSBytes: usage.rss,
	}, nil
}

// waitRunning waits until every allocation has reached its agent and is running.
func (r *run) waitRunning(ctx context.Context) error {
	if err := r.arrived.wait(ctx, r.plane.Allocs); err != nil {
		return fmt.Errorf("waiting for allocations to reach their agents (%d of %d): %w", r.arrived.count(), r.plane.Allocs, err)
	}
	if err := r.running.wait(ctx, r.plane.Allocs); err != nil {
		return fmt.Errorf("waiting for allocations to be running (%d of %d): %w", r.running.count(), r.plane.Allocs, err)
	}
	return nil
}

// idleJobCount is the number of single jobs in the idle latency measurement.
const idleJobCount = 200

// measureOne submits one-allocation jobs sequentially.
func (r *run) measureOne(ctx context.Context, result *Result) error {
	placed, arrived, running := r.placed.mark(), r.arrived.mark(), r.running.mark()
	for i := range idleJobCount {
		// Alternate between nodes whose sessions are on the leader and on other servers.
		serverIndex := (int(r.leader.Load()) + i) % r.plane.Servers % r.plane.Nodes
		constraint := &berthv1.Constraint{Attribute: "sim.server", Operator: "=", Value: fmt.Sprint(serverIndex)}
		if err := r.submitJob(ctx, r.addresses[i%len(r.addresses)], fmt.Sprintf(onePrefix+"%03d", i), 1, constraint); err != nil {
			return err
		}
		if err := errors.Join(r.arrived.wait(ctx, arrived+i+1), r.running.wait(ctx, running+i+1)); err != nil {
			return fmt.Errorf("waiting for a single allocation: %w", err)
		}
	}
	result.OneSubmitDurable, result.OneSubmitToAgent = r.placed.quantilesFrom(placed), r.arrived.quantilesFrom(arrived)
	result.OneAtLeader, result.OneAtFollower, result.OneLegs = r.atLeader.quantiles(), r.atFollower.quantiles(), r.legs.result(onePrefix)
	return nil
}
