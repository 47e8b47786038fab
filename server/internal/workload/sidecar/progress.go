package sidecar

import (
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxCrashes is the number of crashes of an updated task that fails the rollout.
const maxCrashes = 2

// compare reports whether the source affects a job, and whether a group lacks its current tasks.
func (r *Rollout) compare(job *berthv1.Job) (affected, outdated bool) {
	for _, g := range job.GetGroups() {
		have, want := setIn(g, r.Name), r.Tasks(job, g)
		affected, outdated = affected || len(have)+len(want) > 0, outdated || have.Digest() != want.Digest()
	}
	return affected, outdated
}

// inspect returns the state of a job, or nil if the rollout does not concern it.
func (r *Rollout) inspect(view *state.View, job *berthv1.Job, now time.Time) *Progress {
	if job == nil || !followsUpdates(job) {
		return nil
	}
	switch affected, outdated := r.compare(job); {
	case outdated:
		state, reason, polled := r.await(view, job, now)
		return &Progress{Job: job, State: state, Reason: reason, polled: polled}
	case job.GetUpdatedBy() == r.Name && job.GetSpecRevision() > r.Settled && !job.IsParent():
		if p := r.follow(view, job, now); affected || p.State != workloadkind.SidecarCurrent {
			p.polled = p.State != workloadkind.SidecarCurrent
			return p
		}
	case affected:
		return &Progress{Job: job, State: workloadkind.SidecarCurrent}
	}
	return nil
}

// await returns the state of an outdated job. A new version would supersede whatever else the job is
// rolling out, so the job waits for that.
func (r *Rollout) await(view *state.View, job *berthv1.Job, now time.Time) (_, reason string, polled bool) {
	namespace, name := job.GetNamespace(), job.GetName()
	if failed := view.JobVersion(namespace, name, job.GetVersion()-1); job.GetRevertedTo() != 0 && failed.GetUpdatedBy() == r.Name && job.GetSubmitTime().AsTime().After(r.Start) {
		d := view.DeploymentOf(namespace, name, failed.GetVersion())
		if _, outdated := r.compare(failed); !outdated && d.GetStatus() == berthv1.Deployment_failed {
			return workloadkind.SidecarFailed, "its deployment failed: " + d.GetStatusReason(), false
		}
	}
	for _, g := range job.GetGroups() {
		if reason := r.obstacle(job, g); reason != "" {
			return workloadkind.SidecarBlocked, "waits for its next submission: " + reason, false
		}
	}
	if refusal := r.Refusals[state.JobKey(namespace, name)]; refusal.revision == job.GetSpecRevision() && now.Before(refusal.until) {
		return workloadkind.SidecarBlocked, refusal.reason, true
	}
	polled = job.GetType() == berthv1.Job_system // see updatable
	if job.GetUpdatedBy() == r.Name || job.IsParent() {
		return workloadkind.SidecarQueued, "", polled
	}
	if d := view.DeploymentOf(namespace, name, job.GetVersion()); d != nil && d.GetStatus() != berthv1.Deployment_successful {
		return workloadkind.SidecarBlocked, fmt.Sprintf("the deployment of its version %d is %s", job.GetVersion(), d.GetStatus()), false
	}
	for a := range view.AllocsByJob(namespace, name) {
		if updatable(view, job, a) && (a.GetJobVersion() != job.GetVersion() || a.GetStatus() == berthv1.Alloc_pending) {
			return workloadkind.SidecarBlocked, fmt.Sprintf("not all instances run its version %d yet", job.GetVersion()), polled
		}
	}
	return workloadkind.SidecarQueued, "", polled
}

// updatable reports whether the plan loop brings an allocation to its job's version.
func updatable(view *state.View, job *berthv1.Job, a *berthv1.Alloc) bool {
	node := view.Node(a.GetNodeId())
	return a.Wanted() && !a.Terminal() && a.GetStatus() != berthv1.Alloc_unknown &&
		(job.GetType() != berthv1.Job_system || node.GetEligibility() == berthv1.Node_eligible && node.GetDrain() == nil)
}

// follow returns the state of a job whose current version the rollout has written.
func (r *Rollout) follow(view *state.View, job *berthv1.Job, now time.Time) *Progress {
	done, total, last := 0, 0, times.Later(job.GetSubmitTime().AsTime(), r.Start)
	for a := range view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		current := a.GetJobVersion() == job.GetVersion()
		if current && (a.Wanted() || a.GetStatus() == berthv1.Alloc_failed) {
			for _, st := range a.GetTasks() {
				if !slices.ContainsFunc(setIn(job.GroupNamed(a.GetGroup()), r.Name), func(t *berthv1.Task) bool { return t.GetName() == st.GetTask() }) {
					continue
				}
				if reason := taskFailure(a, st, last); reason != "" {
					return &Progress{Job: job, State: workloadkind.SidecarFailed, Reason: fmt.Sprintf("task %q of %s %s", st.GetTask(), a.Name(), reason)}
				}
			}
		}
		if !updatable(view, job, a) {
			continue
		}
		if total++; current && !a.Updating() && a.GetStatus() == berthv1.Alloc_running {
			done++
		}
	}
	reason := fmt.Sprintf("%d of %d instances are updated", done, total)
	switch d := view.DeploymentOf(job.GetNamespace(), job.GetName(), job.GetVersion()); {
	case d.GetStatus() == berthv1.Deployment_failed:
		return &Progress{Job: job, State: workloadkind.SidecarFailed, Reason: "its deployment failed: " + d.GetStatusReason()}
	case d.Active():
	case done == total:
		return &Progress{Job: job, State: workloadkind.SidecarCurrent}
	case !r.Held && now.Sub(times.Later(last, lastStart(view, job))) > r.Deadline:
		return &Progress{Job: job, State: workloadkind.SidecarFailed, Reason: fmt.Sprintf("no progress for %s; %s", r.Deadline, reason)}
	}
	return &Progress{Job: job, State: workloadkind.SidecarUpdating, Reason: reason}
}

// taskFailure returns why an updated task does not work, or "". It ignores crashes before since.
func taskFailure(a *berthv1.Alloc, st *berthv1.TaskState, since time.Time) string {
	switch crashes := st.GetCrashes(); {
	case st.GetUpdate().GetFailedVersion() == a.GetJobVersion() && st.Behind(a.GetJobVersion()):
		return "cannot be updated: " + st.GetUpdate().GetError()
	case st.GetFailed() && st.GetFinishTime().AsTime().After(since):
		return "has failed: " + a.GetStatusReason()
	case crashes.GetCount() >= maxCrashes && crashes.GetLast().GetTime().AsTime().After(since) &&
		(st.Behind(a.GetJobVersion()) || a.GetCreateTime().AsTime().After(since)):
		return "keeps crashing: " + crashes.GetLast().GetMessage()
	}
	return ""
}

// lastStart returns when an instance of a job's current version was last created or, without
// crashing, started an injected task.
func lastStart(view *state.View, job *berthv1.Job) (last time.Time) {
	for a := range view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		if a.GetJobVersion() != job.GetVersion() {
			continue
		}
		last = times.Later(last, a.GetCreateTime().AsTime())
		for _, st := range a.GetTasks() {
			if st.GetUpdate().GetAppliedVersion() == job.GetVersion() && st.GetCrashes().GetCount() == 0 {
				last = times.Later(last, st.GetStartTime().AsTime())
			}
		}
	}
	return last
}
