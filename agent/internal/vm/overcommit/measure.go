package overcommit

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// driverTimeout keeps a VM that does not respond from delaying the others for long.
const driverTimeout = 2 * time.Second

func projectOf(job *berthv1.Job) project {
	return project(job.GetNamespace() + "/" + job.GetNamespaceId())
}

// canMerge reports whether a task is a tenant's code on the host's kernel.
func canMerge(job *berthv1.Job, task *berthv1.Task) bool {
	return job.GetByTenant() && !task.HasVirtualCPUs()
}

// measureTasks reads the node's tasks.
func (g *Governor) measureTasks(ctx context.Context) *reading {
	r := &reading{promised: map[uint32]int64{}, exposed: map[project]bool{}}
	for a, job := range g.runner.LiveJobs() {
		for _, grant := range a.GetAssignment().GetTasks() {
			task := job.GroupNamed(a.GetGroup()).TaskNamed(grant.GetTask())
			if canMerge(job, task) {
				r.exposed[projectOf(job)] = true
			}
			v := &vm{
				alloc: a.GetId(), task: grant.GetTask(), project: projectOf(job), size: int64(task.GetResources().GetMemoryMib()),
				reserved: int64(grant.ReservedMiB()), overcommitted: int64(grant.GetOvercommittedMib()),
			}
			g.measureTask(ctx, r, v)
			switch {
			case a.GetAssignment().GetBestEffort() != nil:
				r.evictable += v.used
			case v.overcommitted == 0 && v.used < v.reserved:
				for _, c := range grant.GetCells() {
					r.promised[c.GetCell()] += (v.reserved - v.used) * int64(c.GetMemoryMib()) / v.reserved
				}
			}
		}
	}
	slices.SortFunc(r.vms, func(a, b *vm) int { return cmp.Compare(a.id, b.id) })
	return r
}

// measureTask sets the use of a task, and adds it to the reading if it is a running VM. A task that runs and cannot be measured
// counts with its reservation.
func (g *Governor) measureTask(ctx context.Context, r *reading, v *vm) {
	d, t, err := g.runner.Running(v.alloc, v.task)
	if err != nil || t.Stopped {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, driverTimeout)
	defer cancel()
	v.id, v.used = t.ID, v.reserved
	if reader, ok := drivers.As[drivers.StatsReader](d, drivers.CapStats); ok {
		if stats, err := reader.Stats(ctx, t.ID); err == nil {
			v.used = int64(stats.MemoryBytes >> 20)
		}
	}
	var isVM bool
	if v.driver, isVM = d.(drivers.Overcommitter); !isVM {
		return
	}
	switch v.GuestMemory, err = v.driver.GuestMemory(ctx, t.ID); {
	case err == nil:
		if r.vms = append(r.vms, v); v.Exposed {
			r.exposed[v.project] = true
		}
	case !problem.Is(err, problem.Conflict): // which a suspended VM returns
		r.incomplete = true
	}
}

// report describes the node after a decision.
func (r *reading) report(d *decision) *berthv1.NodeMemory {
	m := &berthv1.NodeMemory{AvailableMib: uint64(max(r.available, 0)), SpareMib: uint64(d.spare), ShortageMib: uint64(d.shortage), StallPercent: uint32(r.stall)}
	for _, v := range r.vms {
		if v.overcommitted > 0 {
			m.Vms = append(m.Vms, &berthv1.VMMemory{
				AllocId: v.alloc, Task: v.task, UsedMib: uint64(v.used), BalloonMib: min(v.BalloonMiB, uint64(v.overcommitted)), // a guest can claim any size
				NoBalloonDriver: !v.HasDriver, Paused: v.Held, Mergeable: v.Mergeable,
			})
		}
	}
	return m
}
