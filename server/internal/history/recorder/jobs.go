package recorder

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/workload/slurm/record"
)

// The values of FinishedJob.result.
const (
	Succeeded = "succeeded"
	Failed    = "failed"
	Stopped   = "stopped"
)

// aboutJob returns a job as a subject. job is its record, or nil.
func (b *batch) aboutJob(namespace, name string, job *berthv1.Job) subject {
	s := subject{b: b, object: object{namespace, KindJob, name}}
	if job.GetOwner() != "" {
		s.related = append(s.related, job.GetOwner())
	}
	if job.GetParent() != "" {
		s.related = append(s.related, KindJob+"/"+job.GetParent())
	}
	return s
}

func (b *batch) describeJob(before, after *berthv1.Job) {
	job := cmp.Or(after, before)
	s := b.aboutJob(job.GetNamespace(), job.GetName(), job)
	scaling := cmp.Or(b.entry.GetGroupScaled().GetEvent(), b.entry.GetJobRegistered().GetScaling())
	switch {
	case after == nil:
	case before == nil:
		s.emit(event{action: "created"})
	case scaling != nil:
		s.emit(event{action: "scaled", detail: scalingDetail(scaling)})
	case before.GetVersion() != after.GetVersion():
		s.emit(versionEvent(before, after))
	case after.GetPurge() && !before.GetPurge():
		s.emit(event{action: "deleted", summary: "purged %s"})
	case after.GetStopped() && !before.GetStopped():
		e := event{action: "stopped", next: s.command("job start")}
		if idle := after.GetIdleGpus(); idle != nil {
			e.detail, e.warning = idle.Summary(), true
		}
		s.emit(e)
	case after.GetIdleGpus() != nil && !proto.Equal(before.GetIdleGpus(), after.GetIdleGpus()):
		s.emit(event{action: "idle", summary: "%s holds idle GPUs", detail: after.GetIdleGpus().Summary(), warning: true, automatic: true})
	case !proto.Equal(before.GetLastSkipped(), after.GetLastSkipped()):
		s.emit(event{action: "skipped", summary: "skipped a scheduled run of %s", detail: after.GetLastSkipped().GetReason(), warning: true})
	}
	wasDead := before.GetStatus() == berthv1.Job_dead && before.GetVersion() == job.GetVersion()
	if !wasDead && (after == nil || after.GetStatus() == berthv1.Job_dead) {
		s.finish(job)
	}
}

func scalingDetail(e *berthv1.ScalingEvent) string {
	detail := fmt.Sprintf("group %s from %d to %d", e.GetGroup(), e.GetPrevious(), e.GetCount())
	if e.GetReason() != "" {
		detail += ": " + e.GetReason()
	}
	return detail
}

func versionEvent(before, after *berthv1.Job) event {
	var paths []string
	for _, d := range jobspec.Diff(before, after) {
		paths = append(paths, d.GetPath())
	}
	e := event{action: "updated", summary: fmt.Sprintf("updated %%s to version %d", after.GetVersion()), detail: changed(paths)}
	switch {
	case after.GetRevertedTo() != 0:
		e.action, e.summary = "reverted", fmt.Sprintf("reverted %%s to the spec of version %d", after.GetRevertedTo())
	case before.GetStopped() || before.GetStatus() == berthv1.Job_dead:
		e.action, e.summary = "started", fmt.Sprintf("started %%s again as version %d", after.GetVersion())
	}
	return e
}

// finish records a job that has finished, or that is deleted before it could.
func (s subject) finish(job *berthv1.Job) {
	f := &berthv1.FinishedJob{
		Namespace: s.namespace, NamespaceId: s.b.tx.NamespaceID(s.namespace), Name: s.name, Version: job.GetVersion(), Type: job.GetType(),
		Parent: job.GetParent(), User: s.b.ledger.submitter(s.b.tx, job), SubmitTime: job.GetSubmitTime(), Result: Succeeded,
	}
	delete(s.b.ledger.stopping, s.object)
	s.b.addAllocs(f, job)
	id := journal.ID{Revision: s.b.tx.Revision(), Number: s.b.numbers[journal.Jobs]}
	switch {
	case job.Failed():
		f.Result, f.Reason = Failed, shorten(job.GetStatusReason())
		s.emit(event{action: Failed, summary: "%s failed", detail: f.GetReason(), next: "berth history result " + id.String(), warning: true, automatic: true})
	case job.GetStopped() || job.GetStatus() != berthv1.Job_dead:
		if f.Result = Stopped; job.GetIdleGpus().GetStopped() {
			f.Reason = job.GetIdleGpus().Summary()
		}
	default:
		s.emit(event{action: Succeeded, summary: "%s succeeded", automatic: true})
	}
	spec := proto.CloneOf(job)
	spec.Source, spec.Payload, spec.DispatchToken = nil, nil, ""
	if job.GetSlurm() != nil {
		spec.Slurm.Secrets = nil
		spec.Stopped = spec.GetStopped() || spec.GetStatus() != berthv1.Job_dead // deleted before it could finish
		f.Slurm = record.Status(s.b.tx, spec)
	}
	s.b.add(journal.Jobs, f)
	s.b.add(journal.Specs, spec)
}

// ofEarlierRun reports whether an allocation ended before a batch job was submitted again.
func ofEarlierRun(job *berthv1.Job, row *state.AllocRow) bool {
	return runsToCompletion(job) && row.JobVersion() != job.GetVersion() && row.ModifyTime().Before(job.GetSubmitTime().AsTime())
}

// addAllocs describes the allocations of a job's last run.
func (b *batch) addAllocs(f *berthv1.FinishedJob, job *berthv1.Job) {
	var first, last state.AllocRow
	rank := func(r *state.AllocRow) int {
		if job.Failed() && (r.Status() == berthv1.Alloc_failed || r.Status() == berthv1.Alloc_lost) {
			return 1
		}
		return 0
	}
	for row := range b.tx.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
		if ofEarlierRun(job, row) {
			continue
		}
		if f.Allocs++; row.Status() == berthv1.Alloc_failed || row.Status() == berthv1.Alloc_lost {
			f.FailedAllocs++
		}
		if !first.Exists() || row.CreateRevision() < first.CreateRevision() {
			first = *row
		}
		// The order of the rows differs after a snapshot, so the ID breaks ties.
		order := 1
		if last.Exists() {
			order = cmp.Or(cmp.Compare(rank(row), rank(&last)), cmp.Compare(row.ModifyRevision(), last.ModifyRevision()), cmp.Compare(last.Index(), row.Index()))
		}
		if order > 0 || order == 0 && row.ID().String() < last.ID().String() {
			last = *row
		}
	}
	if !last.Exists() {
		return
	}
	a := last.Alloc()
	f.StartTime = first.Alloc().GetCreateTime()
	f.Last = &berthv1.FinishedAlloc{
		Id: a.GetId(), Group: a.GetGroup(), Index: a.GetIndex(), NodeName: a.GetNodeName(), Status: a.GetStatus().String(),
		Reason: shorten(withoutPreemptor(a, cmp.Or(a.GetStatusReason(), a.GetDesiredReason()))),
	}
	for _, t := range a.GetTasks() {
		task := &berthv1.FinishedAlloc_Task{Name: t.GetTask(), Failed: t.GetFailed(), Restarts: t.GetRestarts()}
		for _, e := range t.GetEvents() {
			if e.GetType() == berthv1.EventExited {
				task.ExitCode, task.Signal, task.OomKilled = new(e.GetExitCode()), e.GetSignal(), e.GetOomKilled()
			}
		}
		f.Last.Tasks = append(f.Last.Tasks, task)
	}
}

func (b *batch) describeDeployment(before, after *berthv1.Deployment) {
	if after == nil {
		return
	}
	s := b.aboutJob(after.GetNamespace(), after.GetJob(), b.tx.Job(after.GetNamespace(), after.GetJob()))
	rollout := fmt.Sprintf("the deployment of version %d of %%s", after.GetJobVersion())
	promoted := func(d *berthv1.Deployment) (n int) {
		for _, g := range d.GetGroups() {
			if g.GetPromoted() {
				n++
			}
		}
		return n
	}
	if before != nil && promoted(after) > promoted(before) {
		s.emit(event{action: "promoted", summary: "promoted the canaries in " + rollout})
	}
	if before.GetStatus() == after.GetStatus() {
		return
	}
	switch after.GetStatus() {
	case berthv1.Deployment_running:
		s.emit(event{action: "resumed", summary: "resumed " + rollout})
	case berthv1.Deployment_paused:
		s.emit(event{action: "paused", summary: "paused " + rollout})
	case berthv1.Deployment_successful:
		s.emit(event{action: "deployed", summary: rollout + " succeeded", automatic: true})
	case berthv1.Deployment_failed:
		s.emit(event{action: "failed", summary: rollout + " failed", detail: after.GetStatusReason(), warning: true})
	case berthv1.Deployment_cancelled: // the event of the new version or of the stop explains it
	}
}
