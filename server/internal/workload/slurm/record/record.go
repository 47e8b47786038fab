// Package record describes a job and its allocations in Slurm's terms. It is deterministic, because the
// history stores its result.
package record

import (
	"cmp"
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
	scripts, others := latest(state, job)
	shared, active := map[berthv1.SlurmRecord_State]*berthv1.SlurmRecord{}, uint32(0)
	first, count := slurm.Elements(s)
	for index := range count {
		position := first + index
		a, r := scripts[index], &berthv1.SlurmRecord{Id: s.GetId() + uint64(position)}
		_, cancelled := slices.BinarySearch(s.GetCancelled(), position)
		over := cancelled || job.GetStopped() || job.GetStatus() == berthv1.Job_dead
		if a != nil {
			describe(r, a, others, over, cancelled || job.GetStopped())
		} else if over {
			r.State = berthv1.SlurmRecord_cancelled
		}
		if a == nil && shared[r.GetState()] != nil {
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
	if r := shared[berthv1.SlurmRecord_pending]; r != nil {
		r.Reason = pendingReason(state, job, active)
	}
	if r := shared[berthv1.SlurmRecord_cancelled]; r != nil && job.Failed() && len(scripts) == 0 && len(s.GetCancelled()) == 0 {
		r.Reason = "DependencyNeverSatisfied"
	}
	return status
}

// latest returns the newest allocation of each element's script, and those of the job's other nodes.
func latest(state State, job *berthv1.Job) (scripts, others map[uint32]*berthv1.Alloc) {
	scripts, others = map[uint32]*berthv1.Alloc{}, map[uint32]*berthv1.Alloc{}
	for a := range state.AllocsByJob(job.GetNamespace(), job.GetName()) {
		group := scripts
		if a.GetGroup() != slurm.ScriptGroup {
			group = others
		}
		if old := group[a.GetIndex()]; old == nil || old.GetCreateRevision() < a.GetCreateRevision() {
			group[a.GetIndex()] = a
		}
	}
	return scripts, others
}

// describe fills in the record of a placed element. over is set if it cannot be placed again.
func describe(r *berthv1.SlurmRecord, a *berthv1.Alloc, others map[uint32]*berthv1.Alloc, over, cancelled bool) {
	r.AllocId, r.Restarts, r.StartTime, r.Nodes = a.GetId(), slurm.Restarts(a), a.GetCreateTime(), []string{a.GetNodeName()}
	for i := range uint32(len(others)) {
		r.Nodes = append(r.Nodes, others[i].GetNodeName())
	}
	exit := lastExit(a)
	r.ExitCode, r.ExitSignal = exit.GetExitCode(), exit.GetSignal()
	switch {
	case !a.Terminal() && !a.Wanted():
		r.State = berthv1.SlurmRecord_completing
	case a.GetStatus() == berthv1.Alloc_pending: // the node is preparing it
		r.State, r.Reason = berthv1.SlurmRecord_running, "Prolog"
	case !a.Terminal():
		r.State = berthv1.SlurmRecord_running
	case a.TimedOut():
		r.State, r.Reason = berthv1.SlurmRecord_timeout, "TimeLimit"
	case a.Wanted() && a.GetStatus() == berthv1.Alloc_complete:
		r.State = berthv1.SlurmRecord_completed
	case exit.GetOomKilled():
		r.State, r.Reason = berthv1.SlurmRecord_out_of_memory, "OutOfMemory"
	case a.Wanted() && a.GetStatus() == berthv1.Alloc_failed && (exit != nil || r.GetRestarts() == 0):
		r.State, r.Reason = berthv1.SlurmRecord_failed, "NonZeroExitCode"
		if exit == nil {
			r.Reason, r.ExitCode = "JobLaunchFailure", 1
		}
	case cancelled:
		r.State = berthv1.SlurmRecord_cancelled
	case over || a.Wanted() && a.Ended():
		r.State, r.Reason = berthv1.SlurmRecord_node_fail, "NodeDown"
	default: // requeued
		r.Reason, r.Restarts, r.AllocId, r.Nodes, r.StartTime, r.ExitCode, r.ExitSignal = "Resources", r.GetRestarts()+1, "", nil, nil, 0, 0
	}
	if Finished(r) {
		r.EndTime = cmp.Or(exit.GetTime(), a.GetModifyTime())
	}
}

// lastExit returns the event of the script's exit, or nil.
func lastExit(a *berthv1.Alloc) (exit *berthv1.TaskEvent) {
	for _, t := range a.GetTasks() {
		for _, e := range t.GetEvents() {
			if t.GetTask() == slurm.ScriptGroup && e.GetType() == berthv1.EventExited {
				exit = e
			}
		}
	}
	return exit
}

func pendingReason(state State, job *berthv1.Job, active uint32) string {
	for _, d := range job.GetDependsOn() {
		switch other := state.Job(job.GetNamespace(), d.GetJob()); {
		case job.GetStatus() != berthv1.Job_pending || other.GetStatus() == berthv1.Job_dead:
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
