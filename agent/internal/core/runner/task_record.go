package runner

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxEvents bounds TaskState.events.
	maxEvents = 10
	// saveRetry is the delay before retrying to store a record.
	saveRetry = 10 * time.Second
)

// firstRecord returns the record of a task that is not in the store: a new task, or one whose
// store was lost.
func (t *task) firstRecord() *store.Task {
	rec := &store.Task{Phase: store.Waiting, State: &berthv1.TaskState{Task: t.name}}
	if h := t.m.cfg.Layout.readHandle(t.key); h != nil {
		rec.Phase, rec.Handle = store.Running, h
		rec.Stopped, rec.PowerSequence = t.alloc.cur.Stopped() && t.alloc.group.TaskNamed(t.name).CanStop(), t.alloc.cur.GetPower().GetSequence()
		rec.State.Phase = berthv1.TaskState_started
		rec.State.StartTime = timestamppb.New(h.StartedAt)
		return rec
	}
	if t.alloc.cur.Ended() {
		rec.Phase = store.Dead
		for _, st := range t.alloc.cur.GetTasks() {
			if st.GetTask() == t.name {
				rec.State = proto.CloneOf(st)
			}
		}
		rec.State.Phase = berthv1.TaskState_dead
		return rec
	}
	rec.State.Events = []*berthv1.TaskEvent{{Type: "received", Message: "assigned to this node", Time: timestamppb.Now()}}
	return rec
}

// event adds an event to the task's state.
func (t *task) event(kind, message string) *berthv1.TaskEvent {
	e := &berthv1.TaskEvent{Type: kind, Message: message, Time: timestamppb.Now()}
	events := append(t.rec.State.Events, e)
	t.rec.State.Events = events[max(0, len(events)-maxEvents):]
	return e
}

// progress adds an event, replacing the last event if it has the same kind. Progress updates
// therefore do not evict older events.
func (t *task) progress(kind, message string) {
	if n := len(t.rec.State.Events); n > 0 && t.rec.State.Events[n-1].GetType() == kind {
		t.rec.State.Events = t.rec.State.Events[:n-1]
	}
	t.event(kind, message)
	t.publish(false)
}

// publish passes the task's state to its allocation, which reports it to the servers.
func (t *task) publish(urgent bool) {
	t.publishLayer()
	t.alloc.publish(proto.CloneOf(t.rec.State), urgent)
}

// save publishes and stores the record.
func (t *task) save(point string) error {
	t.publish(t.rec.Phase == store.Running || t.rec.Phase == store.Dead)
	err := t.m.cfg.Store.SaveTask(t.key, t.rec, t.alloc.report)
	if err != nil {
		t.log.Error("cannot store a task's state; continuing and retrying", "at", point, "error", err)
	}
	return err
}

// commit stores a step that was already taken. A failed write is retried later.
func (t *task) commit(point string) error {
	if err := t.m.fault("before save " + point); err != nil {
		return err
	}
	t.unsaved = t.save(point) != nil
	return t.m.fault("after save " + point)
}

// recordExit records that the task has exited or could not be started.
func (t *task) recordExit(exit *drivers.Exit, kind string) {
	if t.rec.Killed != "" && !exit.OK() { // the task may have finished before the kill
		exit = new(*exit)
		exit.Err = t.rec.Killed
	}
	t.rec.Phase, t.rec.Exit, t.rec.HostShutdown, t.rec.Killed = store.Exited, exit, time.Time{}, ""
	if !t.rec.Stopped || kind != berthv1.EventExited { // a stopped VM has no process that could exit
		e := t.event(kind, formatExit(exit))
		e.ExitCode, e.Signal, e.OomKilled = int32(exit.Code), uint32(exit.Signal), exit.OOMKilled
	}
	t.attached, t.stopped, t.drained, t.rec.DrainUntil = false, false, false, time.Time{}
	t.unwatchCondition()
	t.rec.State.Condition, t.rec.State.Guest, t.rec.State.Stays = "", nil, nil
	t.rec.State.Standby, t.standby = nil, standbyState{}
	t.log.Info("task exited", "status", formatExit(exit))
}
