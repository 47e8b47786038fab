package workload

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/timeshare"
)

const (
	// checkGrace is how long a new instance may fail its checks, and startGrace how long it may take to start.
	checkGrace = time.Minute
	startGrace = 15 * time.Minute
	// placeGrace is how long a new version may wait for nodes.
	placeGrace = 30 * time.Second
	// stopNotice is how long a stop for idle GPUs is a problem.
	stopNotice = time.Hour
)

func (a *Service) health() feature.HealthSource {
	oldDefaults := []func(*feature.Report){findHostUsers, findUncountedMIG, findOldExecTasks, findSharedIMEX}
	return feature.HealthSource{Kinds: []string{workloadkind.Sidecar.Name, workloadkind.TimeShare.Name}, OldDefaults: oldDefaults, Find: func(_ context.Context, r *feature.Report) {
		for job := range r.View.Jobs("", "") {
			addIdleGPUs(r, job)
			// A parent reports the latest result of its runs, and the exit code of a session or a Slurm job is for its user.
			reported := job.GetParent() == "" && job.GetSession() == nil && job.GetSlurm() == nil
			if !job.GetStopped() && (job.GetStatus() != berthv1.Job_dead || job.Failed() && reported) {
				addJob(r, job, a.Core.JobHealth(r.View, job))
			}
		}
		timeshare.FindProblems(r)
		r.Unready(workloadkind.Sidecar.About(), func(res *berthv1.Resource, p *feature.Problem) {
			p.Critical, p.NextStep = false, "berth sidecar status "+res.GetName()
			p.Settling = p.Settling || res.GetStatus().GetObservedGeneration() == res.GetGeneration() && workloadkind.SidecarStatus(res).GetState() == workloadkind.SidecarUpdating
		})
	}}
}

func addIdleGPUs(r *feature.Report, job *berthv1.Job) {
	idle := job.GetIdleGpus()
	if idle == nil || idle.GetStopped() && !r.Within(idle.GetStopTime().AsTime(), stopNotice) {
		return
	}
	p := feature.Problem{
		Kind: "job", Namespace: job.GetNamespace(), Name: job.GetName(), Check: "idle-gpus", Summary: "holds idle GPUs", Cause: idle.Summary(),
		Since: idle.GetWarnTime().AsTime(), NextStep: "use the GPUs, or release them: " + feature.Command("job stop", job.GetNamespace(), job.GetName()),
	}
	if idle.GetStopped() {
		p.Check, p.Summary, p.Since = "idle-gpus-stopped", "was stopped for holding idle GPUs", idle.GetStopTime().AsTime()
		p.NextStep = feature.Command("job start", job.GetNamespace(), job.GetName())
	}
	r.Add(p)
}

func addJob(r *feature.Report, job *berthv1.Job, h *berthv1.JobHealth) {
	batch := job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
	if s := h.GetState(); s == berthv1.JobHealthy || s == berthv1.JobComplete || s == berthv1.JobWaiting && batch { // a queue is normal
		return
	}
	p := feature.Problem{
		Kind: "job", Namespace: job.GetNamespace(), Name: job.GetName(), Check: "health", Owner: job.GetOwner(),
		Critical: !batch && h.GetReady() == 0 && h.GetDesired() > 0, Summary: "is " + h.GetState(),
		Cause: cmp.Or(h.GetReasonMention().GetAnonymous(), h.GetReason()), NextStep: feature.Command("status", job.GetNamespace(), job.GetName()),
	}
	alloc := r.View.Alloc(h.GetAllocId())
	if since := faultTime(r.View, job, h.GetState(), alloc); since != nil {
		p.Since = since.AsTime()
	}
	switch h.GetState() {
	case berthv1.JobFailed:
		p.Summary = "has failed"
	case berthv1.JobStarting:
		p.Summary, p.Settling = "does not become ready", r.Within(lastStart(alloc), startGrace) || alloc == nil && (batch || beingScheduled(r, job))
	case berthv1.JobRestoring: // its volumes report that
		p.Settling = true
	case berthv1.JobWaiting:
		p.NextStep, p.Settling = feature.Command("explain", job.GetNamespace(), job.GetName()), r.Within(job.GetSubmitTime().AsTime(), placeGrace)
	case berthv1.JobDegraded:
		crashed := slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool { return t.RecentCrashes().GetCount() > 0 })
		p.Settling = alloc.GetStatus() == berthv1.Alloc_running && !crashed && r.Within(lastStart(alloc), checkGrace)
	}
	// An owner that has just changed is not listed yet. If it stays unready, its problem replaces this one.
	if kind, name, ok := strings.Cut(job.GetOwner(), "/"); ok {
		owner := r.View.Resource(&berthv1.ResourceRef{Kind: kind, Namespace: job.GetNamespace(), Name: name})
		p.Settling = p.Settling || r.Changing(owner) && !owner.Ready()
	}
	if h.GetDesired() > 0 && !batch {
		p.Summary += fmt.Sprintf(", with %d of %d ready", h.GetReady(), h.GetDesired())
	}
	r.Add(p)
}

// faultTime returns the time of the oldest stored evidence of a job's health, or nil. a is the allocation that the
// health describes, and may be nil.
func faultTime(view *state.View, job *berthv1.Job, health string, a *berthv1.Alloc) (oldest *timestamppb.Timestamp) {
	note := func(t *timestamppb.Timestamp) {
		if t != nil && (oldest == nil || t.AsTime().Before(oldest.AsTime())) {
			oldest = t
		}
	}
	if a == nil {
		for e := range view.EvaluationsByJob(job.GetNamespace(), job.GetName()) {
			if e.GetStatus() == berthv1.Evaluation_blocked {
				note(e.GetCreateTime())
			}
		}
		return oldest
	}
	if health == berthv1.JobStarting {
		return a.GetCreateTime()
	}
	for _, t := range a.GetTasks() {
		exits := slices.DeleteFunc(slices.Clone(t.GetEvents()), func(e *berthv1.TaskEvent) bool { return e.GetType() != "exited" })
		if crashes := min(int(t.RecentCrashes().GetCount()), len(exits)); crashes > 0 {
			note(exits[len(exits)-crashes].GetTime())
		}
	}
	for instance := range view.ServicesOfAlloc(a.GetId()) {
		for _, c := range instance.GetChecks() {
			if c.GetStatus() == berthv1.CheckState_failing {
				note(c.GetSince())
			}
		}
	}
	return cmp.Or(oldest, a.GetStatusTime())
}

// beingScheduled reports whether a job has been submitted or evaluated recently.
func beingScheduled(r *feature.Report, job *berthv1.Job) bool {
	for e := range r.View.EvaluationsByJob(job.GetNamespace(), job.GetName()) {
		if r.Within(e.GetCreateTime().AsTime(), startGrace) {
			return true
		}
	}
	return r.Within(job.GetSubmitTime().AsTime(), startGrace)
}

// lastStart returns when an allocation was created, or one of its tasks last started or exited.
func lastStart(a *berthv1.Alloc) time.Time {
	times := []time.Time{a.GetCreateTime().AsTime(), a.GetStatusTime().AsTime()}
	for _, t := range a.GetTasks() {
		times = append(times, t.GetStartTime().AsTime(), t.GetFinishTime().AsTime())
	}
	return slices.MaxFunc(times, time.Time.Compare)
}
