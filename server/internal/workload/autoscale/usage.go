package autoscale

import (
	"fmt"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// maxStartup is how long an instance that is not ready counts as starting. After that it is probably
// overloaded, and its use must be able to raise the count.
const maxStartup = 5 * time.Minute

// instance is a running instance of a group that is not on standby.
type instance struct {
	sample   telemetry.Sample
	measured bool
	// starting is set if the instance's use must not raise the count.
	starting bool
}

// runningInstances returns the instances that can carry load. Pending and unplaced ones carry none.
func (a *Autoscaler) runningInstances(view *state.View, job *berthv1.Job, g *berthv1.Group, now time.Time) (all []instance) {
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if row.Group() != g.GetName() || !row.Wanted() || row.Terminal() || row.Status() == berthv1.Alloc_pending || row.Standby() || row.Dormant() {
			continue
		}
		var in instance
		in.sample, in.measured = a.cfg.Telemetry.Alloc(row.ID(), now)
		in.starting = row.Canary() || in.sample.Standby || in.sample.Uptime < warmup(g.GetScaling())
		if !in.starting && in.sample.Uptime < maxStartup {
			for service := range view.ServicesOfAlloc(row.ID().String()) {
				in.starting = in.starting || !service.GetReady() && !service.LacksOnlyRole()
			}
		}
		all = append(all, in)
	}
	return all
}

// requestOf returns the CPU in millicores and the memory in MiB of the tasks that keep running.
func requestOf(g *berthv1.Group) (cpu uint32, memory uint64) {
	for _, t := range g.GetTasks() {
		if t.GetLifecycle() == nil || t.GetLifecycle().GetSidecar() {
			cpu += t.GetResources().GetCpuMilli() + 1000*t.GetResources().GetCores()
			memory += t.GetResources().GetMemoryMib()
		}
	}
	return cpu, memory
}

// measureUsage divides the total use by the target. Instances that are on their way add nothing to
// the total, so the result does not grow while they start.
func measureUsage(g *berthv1.Group, t *berthv1.ScalingTarget, running []instance) measurement {
	cpu, memory := requestOf(g)
	m := measurement{ScalingInput: &berthv1.ScalingInput{Metric: t.GetMetric(), Target: float64(t.GetPercent())}}
	var warm, missing int
	for _, in := range running {
		percent := float64(in.sample.GPUPercent)
		switch t.GetMetric() {
		case berthv1.MetricCPU:
			percent = 100 * float64(in.sample.CPUMilli) / float64(max(cpu, 1))
		case berthv1.MetricMemory:
			percent = 100 * float64(in.sample.MemoryMiB) / float64(max(memory, 1))
		}
		switch share := percent / m.Target; {
		case !in.measured || percent < 0:
			missing++
			m.atMost++
		case in.starting:
			m.Starting++
			m.atMost += max(share, 1)
		default:
			warm++
			m.Needed += share
			m.atMost += share
		}
	}
	if warm > 0 {
		m.Value = new(m.Needed * m.Target / float64(warm))
	}
	switch {
	case len(running) == 0 && g.GetCount() > 0:
		m.Missing, m.atMost = "no instance is running", float64(g.GetCount())
	case missing > 0:
		m.Missing = fmt.Sprintf("no current sample from %d of %s", missing, formatInstances(uint32(len(running))))
	}
	return m
}

// measureTotal divides a total by per_instance. If the total is incomplete, missing holds the reason.
func measureTotal(g *berthv1.Group, t *berthv1.ScalingTarget, total *float64, missing string) measurement {
	m := measurement{ScalingInput: &berthv1.ScalingInput{Metric: t.GetMetric(), Value: total, Target: t.GetPerInstance(), Missing: missing}}
	m.Needed = min(m.GetValue()/t.GetPerInstance(), maxNeed)
	if m.atMost = m.Needed; missing != "" {
		m.atMost = max(m.Needed, float64(g.GetCount()))
	}
	return m
}
