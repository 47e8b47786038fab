package drivertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// crashTests check the behaviour across agent crashes.
var crashTests = map[string]func(*testing.T, *harness){
	"between any two steps":                    testCrashAfterOneStep,
	"after every step":                         testCrashAfterEveryStep,
	"start finds a task from before the crash": testStartAfterCrash,
	"task exits while the agent is down":       testExitWhileAgentDown,
	"remove without recover":                   testRemoveWithoutRecover,
	"recover twice":                            testRecoverTwice,
}

// lifecycle is the state of a task that goes through the runner's steps. Any step may be repeated
// after a crash, by a driver that has first recovered the task if it was started.
type lifecycle struct {
	task   *drivers.Task
	handle *drivers.Handle
}

var steps = []struct {
	name string
	do   func(h *harness, l *lifecycle) error
}{
	{"prepare", func(h *harness, l *lifecycle) error { return h.d.Prepare(h.ctx(), l.task, nil) }},
	{"start", func(h *harness, l *lifecycle) error {
		handle, err := h.d.Start(h.ctx(), l.task)
		if err == nil && l.handle != nil && (handle.PID != l.handle.PID || !handle.StartedAt.Equal(l.handle.StartedAt)) {
			return fmt.Errorf("a second Start returned another task: %+v, then %+v", l.handle, handle)
		}
		l.handle = handle
		return err
	}},
	{"run", func(h *harness, l *lifecycle) error { h.checkRunning(l.task); return nil }},
	{"stop", func(h *harness, l *lifecycle) error { return h.d.Stop(h.ctx(), l.task.ID, "SIGTERM", h.timeout()) }},
	{"wait", func(h *harness, l *lifecycle) error {
		exit, err := h.d.Wait(h.ctx(), l.task.ID)
		if err == nil && exit.Err != "" {
			return fmt.Errorf("the exit status was lost: %+v", exit)
		}
		return err
	}},
	{"remove", func(h *harness, l *lifecycle) error { return h.d.Remove(h.ctx(), l.task, l.handle) }},
}

// runLifecycle performs all steps. If crashes(i) is true, the agent crashes after step i and
// before recording it, so the step is repeated.
func (h *harness) runLifecycle(crashes func(step int) bool) {
	l := &lifecycle{task: h.task(h.f.Forever)}
	for i, s := range steps {
		if err := s.do(h, l); err != nil {
			h.t.Fatalf("%s: %v", s.name, err)
		}
		if !crashes(i) {
			continue
		}
		h.crash()
		if s.name != "prepare" && s.name != "start" && s.name != "remove" {
			if err := h.d.Recover(h.ctx(), l.task, l.handle); err != nil {
				h.t.Fatalf("Recover after %s: %v", s.name, err)
			}
		}
		if err := s.do(h, l); err != nil {
			h.t.Fatalf("%s again after a crash: %v", s.name, err)
		}
	}
	h.checkNoLeftovers(l.task)
}

func testCrashAfterOneStep(t *testing.T, h *harness) {
	for i, s := range steps {
		t.Run(s.name, func(t *testing.T) {
			if h.f.Parallel {
				t.Parallel()
			}
			newHarness(t, h.f).runLifecycle(func(step int) bool { return step == i })
		})
	}
}

func testCrashAfterEveryStep(_ *testing.T, h *harness) {
	h.runLifecycle(func(int) bool { return true })
}

func testStartAfterCrash(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	first := h.start(task)
	h.crash()
	second, err := h.d.Start(h.ctx(), task)
	if err != nil {
		t.Fatalf("Start: %v", err)
	}
	if first.PID != second.PID || !first.StartedAt.Equal(second.StartedAt) {
		t.Errorf("Start returned %+v, then %+v", first, second)
	}
	h.checkRunning(task)
}

func testExitWhileAgentDown(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	task := h.task(h.f.ExitWith(100*time.Millisecond, h.code(9)))
	handle := h.start(task)
	h.wait(task)
	h.crash()
	if _, err := h.d.Wait(h.ctx(), task.ID); !problem.Is(err, problem.NotFound) {
		t.Errorf("Wait before Recover = %v, want NotFound", err)
	}
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	if exit := h.wait(task); exit.Code != h.code(9) || exit.Signal != 0 || exit.Err != "" {
		t.Errorf("the task exited with %+v, want code %d", exit, h.code(9))
	}
	h.crash()
	again, err := h.d.Start(h.ctx(), task)
	if err != nil || again.PID != handle.PID {
		t.Errorf("Start of an exited task = %+v, %v, want the same task", again, err)
	}
	if exit := h.wait(task); exit.Code != h.code(9) || exit.Signal != 0 {
		t.Errorf("the task exited with %+v, want code %d", exit, h.code(9))
	}
}

func testRemoveWithoutRecover(t *testing.T, h *harness) {
	for _, withHandle := range []bool{true, false} {
		task := h.task(h.f.Forever)
		handle := h.start(task)
		if !withHandle {
			handle = nil
		}
		h.crash()
		if err := h.d.Remove(h.ctx(), task, handle); err != nil {
			t.Fatalf("Remove: %v", err)
		}
		h.checkNoLeftovers(task)
	}
}

func testRecoverTwice(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	handle := h.start(task)
	for range 2 {
		if err := h.d.Recover(h.ctx(), task, handle); err != nil {
			t.Errorf("Recover: %v", err)
		}
	}
	h.checkRunning(task)
}
