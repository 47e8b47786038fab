package bench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// open opens the sessions of all agents.
func (r *run) open(ctx context.Context, group *errgroup.Group) (o Opening, err error) {
	heap, before, began := heapAfterGC(), r.cpu(), time.Now()
	stopProfile, err := profile(r.plane.CPUProfile, ".opening")
	if err != nil {
		return o, err
	}
	if err := r.startAgents(ctx, group); err != nil {
		return o, errors.Join(err, stopProfile())
	}
	took, after := time.Since(began), r.cpu()
	if err := stopProfile(); err != nil {
		return o, fmt.Errorf("stopping the CPU profile: %w", err)
	}
	r.logf("opened %d sessions in %.1f s", r.plane.Nodes, took.Seconds())
	n := float64(r.plane.Nodes)
	return Opening{
		Seconds: took.Seconds(), CPUPerSession: float64((after.servers - before.servers).Microseconds()) / n,
		HeapPerNode: float64(heapAfterGC()-heap) / n, AgentsCPU: float64((after.agents - before.agents).Microseconds()) / n,
	}, nil
}

func (r *run) startAgents(ctx context.Context, group *errgroup.Group) error {
	ready := make(chan struct{})
	if r.plane.Apart {
		group.Go(func() error { return r.startFleet(ctx, ready) })
	} else {
		a := newAgents(r.plane.Nodes, r.plane.Servers, r.recordArrival)
		a.dir, a.ownConns, a.usage = r.dir, r.plane.ownConns, r.plane.usage
		group.Go(func() error { return a.run(ctx, r.addresses, func() { close(ready) }) })
	}
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("opening %d sessions: %w", r.plane.Nodes, ctx.Err())
	}
}

// recordArrival records allocations that reached an agent through a server.
func (r *run) recordArrival(job string, server, n int, at time.Time) {
	r.legs.update(job, func(j *timeline) { j.arrived = at })
	if strings.HasPrefix(job, smallPrefix) {
		return
	}
	r.arrived.add(job, n, at)
	if strings.HasPrefix(job, onePrefix) {
		byRole := r.atFollower
		if server == int(r.leader.Load()) {
			byRole = r.atLeader
		}
		byRole.add(job, n, at)
	}
}
