package runner

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// recordInterruption is called when a task has exited permanently. If it is a main task of an allocation
// that is being stopped, it records and returns the reason for the stop.
func (a *alloc) recordInterruption(task string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stopReason == "" || roleOf(a.group.TaskNamed(task)) != roleMain {
		return ""
	}
	a.interrupted = a.stopReason
	return a.interrupted
}

// interruptedBatch reports whether a batch allocation was stopped although the servers now expect it to
// run, as after a snapshot restore. They would take the status complete for success. mu is held.
func (a *alloc) interruptedBatch() bool {
	kind := a.job.GetType()
	return a.interrupted != "" && !wantsStop(a.cur) && (kind == berthv1.Job_batch || kind == berthv1.Job_sysbatch)
}
