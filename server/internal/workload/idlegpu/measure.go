package idlegpu

import (
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// covered returns the test for the jobs that a policy covers.
func covered(view *state.View, name string, spec *berthv1.IdleGPUPolicy) func(*berthv1.Job) bool {
	listedBy := map[string]string{}
	for r := range view.Resources(workloadkind.IdleGPUPolicy.Name, "") {
		for _, namespace := range workloadkind.IdleGPUPolicy.Spec(r).GetNamespaces() {
			listedBy[namespace] = r.GetName()
		}
	}
	return func(job *berthv1.Job) bool {
		by := listedBy[job.GetNamespace()]
		return (by == name || by == "" && len(spec.GetNamespaces()) == 0) && !excludes(spec, job)
	}
}

// excludes reports whether a policy excludes a job, its namespace, or the job that launched it.
func excludes(spec *berthv1.IdleGPUPolicy, job *berthv1.Job) bool {
	namespace, listed := job.GetNamespace(), spec.GetExclude()
	return slices.Contains(listed, namespace) || slices.Contains(listed, namespace+"/"+job.GetName()) ||
		job.GetParent() != "" && slices.Contains(listed, namespace+"/"+job.GetParent())
}

// mayHoldGPUs spares the controller the allocations of all other jobs.
func mayHoldGPUs(job *berthv1.Job) bool {
	if job.GetStatus() != berthv1.Job_running {
		return false
	}
	for _, g := range job.GetGroups() {
		for _, t := range g.GetTasks() {
			if slices.ContainsFunc(t.GetResources().GetDevices(), func(d *berthv1.DeviceAsk) bool { return d.GetKind() == "gpu" }) {
				return true
			}
		}
	}
	return false
}

// idleTime returns how long all GPUs of a job have been measured as idle. known is false if the job
// holds no GPU, or one that has no current measurement.
func (c *enforcer) idleTime(view *state.View, job *berthv1.Job, now time.Time) (idle time.Duration, known bool) {
	if !mayHoldGPUs(job) {
		return 0, false
	}
	for row := range view.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if row.Terminal() {
			continue
		}
		switch gpu, unmeasured := acceleratorsOf(row.Assignment()); {
		case unmeasured:
			return 0, false
		case !gpu, row.Standby(): // a standby instance is meant to be idle
			continue
		}
		sample, current := c.Telemetry.Alloc(row.ID(), now)
		if !current || sample.GPUPercent < 0 || row.Status() != berthv1.Alloc_running {
			return 0, false
		}
		if !known || sample.GPUIdle < idle {
			idle, known = sample.GPUIdle, true
		}
	}
	return idle, known
}

// acceleratorsOf reports whether a grant has a GPU, and whether it has an accelerator without a utilisation.
func acceleratorsOf(grant *berthv1.Assignment) (gpu, unmeasured bool) {
	for _, task := range grant.GetTasks() {
		for _, d := range task.GetDevices() {
			gpu = gpu || d.GetKind() == "gpu"
			unmeasured = unmeasured || d.GetKind() == "mig" || d.GetKind() == "accelerator"
		}
	}
	return gpu, unmeasured
}
