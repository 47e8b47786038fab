package runner

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// recordRestart updates the task's crashes for a restart that has just been decided. crashed is set
// if the restart counts against the restart policy.
func (t *task) recordRestart(crashed bool) {
	st := t.rec.State
	if st.Crashes == nil {
		st.Crashes = &berthv1.TaskCrashes{}
	}
	if !crashed {
		return
	}
	st.Crashes.Count = min(st.GetCrashes().GetCount()+1, uint32(len(t.rec.Restarts)))
	for _, e := range slices.Backward(st.GetEvents()) {
		if kind := e.GetType(); kind == "exited" || kind == "lost" || kind == "driver error" || kind == "files failed" || kind == eventSetupFailed {
			st.Crashes.Last = proto.CloneOf(e)
			if t.rec.Unhealthy != "" {
				st.Crashes.Last.Message = t.rec.Unhealthy + "; " + e.GetMessage()
			}
			return
		}
	}
}

// resetCrashesIf discards the task's crashes if its config or limits have changed, because the
// change may have fixed their cause.
func (t *task) resetCrashesIf(changed bool) {
	if changed && t.rec.State.GetCrashes() != nil {
		t.rec.State.Crashes = &berthv1.TaskCrashes{}
	}
}

// recordLiveUpdate records whether the running task has applied the job version of s. Success is
// reported only for VMs, whose changes take time. For other tasks, it would cost one report per
// instance whenever a job is scaled.
func (t *task) recordLiveUpdate(s *spec, err error) {
	before, version := t.rec.State.GetLiveUpdate(), s.alloc.GetJobVersion()
	t.alloc.endResize(t.name, version)
	var after *berthv1.TaskUpdate
	switch {
	case err != nil:
		after = &berthv1.TaskUpdate{AppliedVersion: before.GetAppliedVersion(), FailedVersion: version, Error: err.Error()}
	case s.task.MigratesLive():
		after = &berthv1.TaskUpdate{AppliedVersion: version}
	}
	if !proto.Equal(before, after) {
		t.rec.State.LiveUpdate, t.unsaved = after, true
	}
}
