package berthv1

// Values of JobHealth.State.
const (
	JobHealthy       = "healthy"
	JobStarting      = "starting"
	JobRestoring     = "restoring"
	JobDegraded      = "degraded"
	JobCrashLooping  = "crash-looping"
	JobWaiting       = "waiting"
	JobFailed        = "failed"
	JobComplete      = "complete"
	JobHealthStopped = "stopped" // JobStopped is a log entry
)

// exitTerminated is the exit code of a program that handles SIGTERM like a shell.
const exitTerminated = 128 + 15

// RecentCrashes returns the task's crashes, or nil if it was never restarted. For an agent that
// does not report crashes, it counts the unrequested exits with an error among the task's events.
func (t *TaskState) RecentCrashes() *TaskCrashes {
	if t.GetCrashes() != nil || t.GetRestarts() == 0 {
		return t.GetCrashes()
	}
	crashes, ordered := &TaskCrashes{}, false
	for _, e := range t.GetEvents() {
		failed := e.GetOomKilled() || e.GetSignal() == 0 && e.GetExitCode() != 0 && e.GetExitCode() != exitTerminated
		if failed && !ordered {
			crashes.Count, crashes.Last = crashes.GetCount()+1, e
		}
		ordered = e.GetType() == "restart ordered"
	}
	return crashes
}

// WaitReason returns the input that a task needs before it can start, such as a variable that its
// template reads. It returns "" if the task waits for none.
func (t *TaskState) WaitReason() string {
	events := t.GetEvents()
	if len(events) == 0 || t.GetPhase() == TaskState_started || t.GetPhase() == TaskState_dead || events[len(events)-1].GetType() != "waiting" {
		return ""
	}
	return events[len(events)-1].GetMessage()
}
