package record

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// allocsOf returns the allocations of each element's script, oldest first, and the names of the job's other nodes in
// rank order, by the revision that placed them.
func allocsOf(state State, job *berthv1.Job) (scripts map[uint32][]*berthv1.Alloc, others map[uint64][]string) {
	scripts, others = map[uint32][]*berthv1.Alloc{}, map[uint64][]string{}
	for _, a := range slices.SortedFunc(state.AllocsByJob(job.GetNamespace(), job.GetName()), func(a, b *berthv1.Alloc) int {
		return cmp.Or(cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()), cmp.Compare(a.GetIndex(), b.GetIndex()))
	}) {
		if a.GetGroup() == slurm.ScriptGroup {
			scripts[a.GetIndex()] = append(scripts[a.GetIndex()], a)
		} else {
			others[a.GetCreateRevision()] = append(others[a.GetCreateRevision()], a.GetNodeName())
		}
	}
	return scripts, others
}

// fate is what decides whether an interrupted element runs again.
type fate struct {
	// over is set if the element is cancelled or its job has finished.
	over, cancelled, noRequeue bool
}

// describe returns the record of an element that has been placed.
func describe(runs []*berthv1.Alloc, others map[uint64][]string, f fate) *berthv1.SlurmRecord {
	var earlier []*berthv1.SlurmRecord
	for _, a := range runs[:len(runs)-1] {
		r, _ := describeRun(a, others, berthv1.SlurmRecord_requeued)
		earlier = append(earlier, r)
	}
	a, otherwise := runs[len(runs)-1], berthv1.SlurmRecord_node_fail
	if f.cancelled {
		otherwise = berthv1.SlurmRecord_cancelled
	}
	r, interrupted := describeRun(a, others, otherwise)
	switch {
	case !interrupted, r.GetState() == berthv1.SlurmRecord_cancelled:
	case f.noRequeue || f.over && !f.cancelled || a.Wanted() && a.Ended():
		if r.GetState() == berthv1.SlurmRecord_requeued {
			r.State = berthv1.SlurmRecord_cancelled
		}
	case f.cancelled: // while it waited to run again
		earlier, r = append(earlier, r), &berthv1.SlurmRecord{State: berthv1.SlurmRecord_cancelled, Restarts: r.GetRestarts() + 1}
	default:
		earlier, r = append(earlier, r), &berthv1.SlurmRecord{Restarts: r.GetRestarts() + 1}
	}
	r.EarlierRuns = earlier
	return r
}

// describeRun returns the record of one run, and whether the run has ended without a result. otherwise is the state of
// such a run if its allocation does not show the cause.
func describeRun(a *berthv1.Alloc, others map[uint64][]string, otherwise berthv1.SlurmRecord_State) (r *berthv1.SlurmRecord, interrupted bool) {
	exit := lastExit(a)
	r = &berthv1.SlurmRecord{
		AllocId: a.GetId(), Restarts: slurm.Restarts(a), StartTime: a.GetCreateTime(), ExitCode: exit.GetExitCode(), ExitSignal: exit.GetSignal(),
		Nodes: append([]string{a.GetNodeName()}, others[a.GetCreateRevision()]...),
	}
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
	default:
		if r.State, interrupted = cmp.Or(slurm.Interruption(a), otherwise), true; r.GetState() == berthv1.SlurmRecord_node_fail {
			r.Reason = "NodeDown"
		}
	}
	if Finished(r) {
		r.EndTime = cmp.Or(exit.GetTime(), a.GetModifyTime())
	}
	return r, interrupted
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
