package runner

import (
	"cmp"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// role is a task's role in its group's lifecycle. The constants are in start order.
type role int

const (
	// rolePrestart exits before the main tasks start.
	rolePrestart role = iota
	// rolePrestartSidecar starts before the main tasks and runs concurrently with them.
	rolePrestartSidecar
	roleMain
	// rolePoststart starts after the main tasks and runs to completion.
	rolePoststart
	// rolePoststartSidecar starts after the main tasks and runs concurrently with them.
	rolePoststartSidecar
	// rolePoststop runs after all other tasks have exited.
	rolePoststop
)

func roleOf(t *berthv1.Task) role {
	sidecar := t.GetLifecycle().GetSidecar()
	switch t.GetLifecycle().GetHook() {
	case "prestart":
		if sidecar {
			return rolePrestartSidecar
		}
		return rolePrestart
	case "poststart":
		if sidecar {
			return rolePoststartSidecar
		}
		return rolePoststart
	case "poststop":
		return rolePoststop
	}
	return roleMain
}

func (p role) sidecar() bool { return p == rolePrestartSidecar || p == rolePoststartSidecar }

// member is the lifecycle view of a task.
type member struct {
	role   role
	leader bool
	// ordered makes a prestart task wait for the prestart tasks before it.
	ordered bool
	// mesh is set for the mesh's sidecar, through which all other tasks call their upstreams.
	mesh bool
	// incoming is set while the task is being migrated to this node.
	incoming bool
	// resting is set if the task is held because the group's VMs are stopped.
	resting bool
	// downSinceBoot is set if the task's latest start was before the host shut down.
	downSinceBoot bool
	state         *berthv1.TaskState
}

func (m member) dead() bool   { return m.state.GetPhase() == berthv1.TaskState_dead }
func (m member) failed() bool { return m.dead() && m.state.GetFailed() }

// ran reports whether the task has started at least once.
func (m member) ran() bool { return m.state.GetStartTime() != nil }

// up reports whether the task has started or is dead, so that tasks that wait for it may proceed.
func (m member) up() bool { return m.ran() || m.dead() }

// prepared reports whether the task no longer delays those that wait for prestart tasks.
func (m member) prepared() bool {
	return m.role > rolePrestartSidecar || m.dead() || m.role == rolePrestartSidecar && m.up() && !m.downSinceBoot
}

// directive is the group's instruction to one task.
type directive struct {
	// hold delays the task's start.
	hold bool
	// rest ends the run of a held task, because the group's VMs are stopped.
	rest bool
	// stop is the reason to stop the task, or empty.
	stop string
}

// directives returns the directive for each task of a group. stop is the reason to stop the whole
// group, or empty. It is a pure function of the tasks' published states, so a restarted agent
// continues where the previous one stopped.
//
//   - Prestart tasks start immediately. Main tasks start when all prestart tasks have exited and
//     all prestart sidecars have started. Poststart tasks start when all main tasks have started.
//   - An ordered prestart task waits in the same way for the prestart tasks before it.
//   - A group stops on request, when a task fails permanently, when its leader exits, or when all
//     main tasks have exited. All tasks except sidecars are then stopped concurrently.
//   - Sidecars are stopped afterwards, one at a time in reverse start order.
//   - Poststop tasks run after all others have exited, if any task ever ran. They are never
//     stopped.
//   - The mesh's sidecar is the exception: it is stopped last, after the poststop tasks.
//   - While a task is being migrated to this node, the others wait for it.
func directives(group []member, stop string) []directive {
	if stop == "" {
		stop = earlyStopReason(group)
	}
	prepared := all(group, member.prepared)
	mainsUp := all(group, func(m member) bool { return m.role != roleMain || m.up() })
	othersDead := all(group, func(m member) bool { return m.role == rolePoststop || m.mesh || m.dead() })
	migrating := slices.ContainsFunc(group, func(m member) bool { return m.incoming })
	out := make([]directive, len(group))
	for i, m := range group {
		d := &out[i]
		if migrating && (m.incoming || stop == "") {
			d.hold, d.stop = !m.incoming, stop
			continue
		}
		queued := m.ordered && (!m.up() || m.downSinceBoot) && !all(group[:i], member.prepared)
		switch m.role {
		case rolePrestart:
			d.hold, d.stop = queued, stop
		case roleMain:
			d.hold, d.stop = !prepared, stop
		case rolePoststart:
			d.hold, d.stop = !mainsUp, stop
		case rolePrestartSidecar, rolePoststartSidecar:
			reason := stop
			if reason == "" && all(group, func(m member) bool { return m.role != roleMain || m.dead() }) {
				reason = "the main tasks have exited"
			}
			d.hold = queued || !m.up() && (reason != "" || m.role == rolePoststartSidecar && !mainsUp)
			if reason != "" && sidecarMayStop(group, i) {
				d.stop = reason
			}
		case rolePoststop:
			d.hold = !othersDead
			if othersDead && all(group, func(m member) bool { return m.mesh || !m.ran() }) {
				d.stop = "no task of its group ever ran"
			}
		}
	}
	return out
}

// earlyStopReason returns why a group must stop before its main tasks have exited, or "".
func earlyStopReason(group []member) string {
	for _, m := range group {
		switch {
		case m.state.GetMovedTo() != "":
			return fmt.Sprintf("%q has moved to another node", m.state.GetTask())
		case m.role == rolePoststop:
		case m.failed():
			return fmt.Sprintf("the task %q of its group failed", m.state.GetTask())
		case m.leader && m.dead():
			return fmt.Sprintf("the leader of its group, %q, has exited", m.state.GetTask())
		}
	}
	return ""
}

// sidecarMayStop reports whether every task that must stop before sidecar i has exited: all non-sidecars,
// and the sidecars that start after it. The mesh's sidecar waits for all other tasks.
func sidecarMayStop(group []member, i int) bool {
	for j, m := range group {
		before := m.role != rolePoststop && (!m.role.sidecar() || m.role > group[i].role || m.role == group[i].role && j > i)
		if group[i].mesh || m.mesh {
			before = !m.mesh
		}
		if before && !m.dead() {
			return false
		}
	}
	return true
}

func all(group []member, pred func(member) bool) bool {
	for _, m := range group {
		if !pred(m) {
			return false
		}
	}
	return true
}

// allocStatus derives the allocation's status from its tasks. It is running once every main task has
// started, and terminal once every task has exited. Poststop tasks do not affect the outcome.
func allocStatus(group []member) (berthv1.Alloc_Status, string) {
	var failed, failedPoststop, waiting *berthv1.TaskState
	prestart, condition := "", ""
	for _, m := range group {
		switch {
		case m.failed() && m.role == rolePoststop:
			failedPoststop = m.state
		case m.failed() && failed == nil:
			failed = m.state
		case m.resting:
		case m.state.GetPhase() == berthv1.TaskState_waiting && m.state.GetRestarts() > 0:
			waiting = m.state
		case m.role == rolePrestart && !m.dead() && (prestart == "" || !m.ordered):
			prestart = m.state.GetTask()
		case condition == "":
			condition = formatCondition(m.state)
		}
	}
	if len(group) > 0 && all(group, member.dead) {
		switch {
		case failed != nil:
			return berthv1.Alloc_failed, formatFailure(failed)
		case failedPoststop != nil:
			return berthv1.Alloc_complete, formatFailure(failedPoststop)
		}
		return berthv1.Alloc_complete, ""
	}
	status, reason := berthv1.Alloc_pending, ""
	if len(group) > 0 && all(group, func(m member) bool { return m.role != roleMain || m.up() || m.resting }) {
		status = berthv1.Alloc_running
	}
	switch {
	case waiting != nil:
		reason = fmt.Sprintf("task %q is waiting to restart", waiting.GetTask())
	case status == berthv1.Alloc_pending && prestart != "":
		reason = fmt.Sprintf("waiting for the prestart task %q", prestart)
	case status == berthv1.Alloc_running:
		reason = condition
	}
	return status, cmp.Or(hookError(group), reason)
}

// hookError returns the error of a hook that is being retried, or "".
func hookError(group []member) string {
	for _, m := range group {
		if events := m.state.GetEvents(); len(events) > 0 && !m.dead() {
			if e := events[len(events)-1]; e.GetType() == eventSetupFailed || e.GetType() == eventTeardownFailed {
				return e.GetMessage()
			}
		}
	}
	return ""
}

// The event types of hook errors.
const (
	eventSetupFailed    = "setup failed"
	eventTeardownFailed = "teardown failed"
)

func formatFailure(s *berthv1.TaskState) string {
	if e := s.Eviction(); e != nil {
		return "evicted: " + e.GetMessage()
	}
	return fmt.Sprintf("task %q failed: %s", s.GetTask(), failureReason(s))
}

// failureReason describes a failure: the last exit, and why the task was not restarted.
func failureReason(s *berthv1.TaskState) string {
	reason, last, unhealthy := "", "", ""
	for _, e := range s.GetEvents() {
		switch e.GetType() {
		case "unhealthy", eventDiskExceeded:
			unhealthy = e.GetMessage() + "; "
		case "exited", "lost", "driver error", "files failed", eventSetupFailed:
			last, unhealthy = unhealthy+e.GetMessage(), ""
		case "failed":
			reason = e.GetMessage()
		}
	}
	if last == "" || last == reason {
		return reason
	}
	return last + "; " + reason
}
