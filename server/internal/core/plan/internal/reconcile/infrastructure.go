package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// These functions recognize gang members that failed through no fault of their tasks.

// lostByHost reports whether a failed task disappeared in its last run, or was killed by its agent
// because of a faulty device or on_disconnect.stop_after.
func lostByHost(a *berthv1.Alloc) bool {
	for _, t := range a.GetTasks() {
		if !t.GetFailed() {
			continue
		}
		for _, e := range slices.Backward(t.GetEvents()) {
			if e.GetType() == berthv1.EventLost {
				return true
			} else if e.GetType() == "restarting" {
				break
			}
		}
	}
	return false
}

// stoppedEarlier reports whether an allocation has failed although none of its tasks has. An agent
// reports that after obeying a stop that the servers no longer know of, as after a snapshot restore.
func stoppedEarlier(a *berthv1.Alloc) bool {
	return a.GetStatus() == berthv1.Alloc_failed && len(a.GetTasks()) > 0 && !slices.ContainsFunc(a.GetTasks(), func(t *berthv1.TaskState) bool {
		return t.GetFailed() || t.GetPhase() != berthv1.TaskState_dead
	})
}

// lostDevice reports whether a failed member was granted a device that is now unhealthy. A task often
// crashes before its agent notices the fault. A fault that appears after the job has failed changes
// nothing.
func (r *reconciler) lostDevice(a *berthv1.Alloc) bool {
	if a.GetStatus() != berthv1.Alloc_failed || r.Job.GetStatus() == berthv1.Job_dead {
		return false
	}
	devices := r.Node(a.GetNodeId()).GetHardware().GetDevices()
	for _, t := range a.GetAssignment().GetTasks() {
		for _, granted := range t.GetDevices() {
			if slices.ContainsFunc(devices, func(d *berthv1.Device) bool { return d.GetId() == granted.GetId() && !d.GetHealthy() }) {
				return true
			}
		}
	}
	return false
}
