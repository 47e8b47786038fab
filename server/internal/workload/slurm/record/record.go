// Package record describes a job and its allocations in Slurm's terms. It is deterministic, because the
// history stores its result.
package record

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// State is the part of the state that Status reads.
type State interface {
	Job(namespace, name string) *berthv1.Job
	AllocsByJob(namespace, job string) iter.Seq[*berthv1.Alloc]
}

// Finished reports whether a state is final.
func Finished(r *berthv1.SlurmRecord) bool { return r.GetState() > berthv1.SlurmRecord_completing }

// Status describes a Slurm job. Each placed element of an array has its own record. Those that were never
// placed share one record for each state.
func Status(state State, job *berthv1.Job) *berthv1.SlurmJobStatus {
	s, user := job.GetSlurm(), job.GetUnixUser()
	array := s.GetOptions().GetArray()
	status := &berthv1.SlurmJobStatus{
		Id: s.GetId(), Ids: slurm.IDs(s.GetOptions()), Namespace: job.GetNamespace(), Job: job.GetName(), Partition: job.GetNodePool(),
		User: user.GetName(), Uid: user.GetUid(), Gid: user.GetGid(),
		Options: proto.CloneOf(s.GetOptions()), CpusPerNode: s.GetCpusPerNode(), Priority: job.GetPriority(), SubmitTime: job.GetSubmitTime(),
	}
	status.Options.Array, status.Options.TimeLimit = nil, job.GetMaxRunTime()
	scripts, others := allocsOf(state, job)
	shared, active := map[berthv1.SlurmRecord_State]*berthv1.SlurmRecord{}, uint32(0)
	first, count := slurm.Elements(s)
	for index := range count {
		position := first + index
		var a *berthv1.Alloc
		r := &berthv1.SlurmRecord{}
		_, cancelled := slices.BinarySearch(s.GetCancelled(), position)
		over := cancelled || job.GetStopped() || job.GetStatus() == berthv1.Job_dead
		if runs := scripts[index]; len(runs) > 0 {
			a, r = runs[len(runs)-1], describe(runs, others, fate{over, cancelled || job.GetStopped(), s.GetOptions().GetNoRequeue()})
		} else if over {
			r.State = berthv1.SlurmRecord_cancelled
		}
		if r.GetState() == berthv1.SlurmRecord_cancelled && (cancelled || job.GetStopped()) {
			r.CancelledBy = s.CancelledBy
		}
		if r.Id = s.GetId() + uint64(position); a == nil && shared[r.GetState()] != nil {
			r = shared[r.GetState()]
		} else if status.Records = append(status.Records, r); a == nil {
			shared[r.GetState()] = r
		}
		if len(array) > 0 {
			r.ArrayTasks = append(r.ArrayTasks, array[position])
		}
		if a != nil && !a.Terminal() {
			active++
		}
	}
	for _, r := range status.GetRecords() {
		if r.GetState() == berthv1.SlurmRecord_pending {
			r.Reason = pendingReason(state, job, active)
		}
	}
	if r := shared[berthv1.SlurmRecord_cancelled]; r != nil && job.Failed() && len(scripts) == 0 && len(s.GetCancelled()) == 0 {
		r.Reason = "DependencyNeverSatisfied"
	}
	return status
}

// HeldByAdmin reports whether a job is held by a caller other than its user. Only the user's own hold is
// also among the job's options.
func HeldByAdmin(job *berthv1.Job) bool {
	return job.GetHeld() && !job.GetSlurm().GetOptions().GetHold()
}

func pendingReason(state State, job *berthv1.Job, active uint32) string {
	if HeldByAdmin(job) {
		return "JobHeldAdmin"
	}
	if job.GetHeld() {
		return "JobHeldUser"
	}
	for _, d := range job.GetDependsOn() {
		switch other := state.Job(job.GetNamespace(), d.GetJob()); {
		case job.GetStatus() != berthv1.Job_pending && !slurm.CorrespondsTo(job, d.GetJob()) || other.GetStatus() == berthv1.Job_dead:
		case other.GetSlurm().GetId() == job.GetSlurm().GetId():
			return "JobArrayTaskLimit"
		default:
			return "Dependency"
		}
	}
	if limit := job.GetSlurm().GetOptions().GetArrayLimit(); limit > 0 && active >= limit {
		return "JobArrayTaskLimit"
	}
	return "Resources"
}
