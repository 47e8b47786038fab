package drivertest

import (
	"bytes"
	"context"
	"image/png"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// vmTests check the VM capabilities that the driver declares.
var vmTests = map[string]func(*testing.T, *harness){
	"migrate":                                     testMigrate,
	"console sends the scrollback first":          testConsoleScrollback,
	"console is shared":                           testConsoleShared,
	"console after a crash":                       testConsoleCrash,
	"console ends with its caller":                testConsoleCancel,
	"console ends with its task":                  testConsoleTaskExits,
	"attach errors":                               testAttachErrors,
	"display":                                     testDisplay,
	"pause and resume":                            testPause,
	"pause outlives the agent":                    testPauseCrash,
	"suspend and resume":                          testSuspend,
	"suspend outlives the agent":                  testSuspendCrash,
	"suspended VM is removed":                     testSuspendRemove,
	"suspended VM is stopped":                     testSuspendStop,
	"powerdown exits cleanly":                     testPowerdown,
	"reset and nmi":                               testReset,
	"freeze and thaw":                             testFreeze,
	"control errors":                              testControlErrors,
	"screenshot":                                  testScreenshot,
	"snapshots":                                   testSnapshots,
	"snapshot errors":                             testSnapshotErrors,
	"incremental copies":                          testCopies,
	"copy errors":                                 testCopyErrors,
	"observe reports the current condition first": testObserve,
	"observe ends with its task":                  testObserveTaskExits,
	"observe and attach after exit":               testVMExited,
}

// watch collects a task's conditions until the test ends.
type watch struct {
	mu   sync.Mutex
	seen []drivers.Condition
	done chan error
}

func (h *harness) observe(task *drivers.Task) *watch {
	h.t.Helper()
	p := capability[drivers.Observer](h, drivers.CapObserve)
	w := &watch{done: make(chan error, 1)}
	ctx := h.t.Context()
	go func() {
		w.done <- p.Observe(ctx, task.ID, func(c drivers.Condition) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.seen = append(w.seen, c)
		})
	}()
	return w
}

func (w *watch) last() drivers.Condition {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.seen) == 0 {
		return drivers.Condition{}
	}
	return w.seen[len(w.seen)-1]
}

// awaitState waits until the task has the given state.
func (h *harness) awaitState(w *watch, state string) {
	h.t.Helper()
	h.eventually("the state "+state, func() bool { return w.last().State == state })
}

func (h *harness) control(task *drivers.Task, action drivers.Action) {
	h.t.Helper()
	if err := h.d.(drivers.Controller).Control(h.ctx(), task.ID, action); err != nil {
		h.t.Fatalf("Control(%s): %v", action, err)
	}
}

// startVM starts a task for a test of a Controller capability.
func (h *harness) startVM(c drivers.Capability) (*drivers.Task, *drivers.Handle) {
	h.t.Helper()
	capability[drivers.Controller](h, c)
	task := h.task(h.f.Forever)
	return task, h.start(task)
}

func testPause(_ *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapPause)
	w := h.observe(task)
	h.awaitState(w, "running")
	for range 2 {
		h.control(task, drivers.ActionPause)
		h.awaitState(w, "paused")
	}
	h.checkRunning(task)
	for range 2 {
		h.control(task, drivers.ActionResume)
		h.awaitState(w, "running")
	}
}

func testPauseCrash(t *testing.T, h *harness) {
	task, handle := h.startVM(drivers.CapPause)
	h.control(task, drivers.ActionPause)
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	w := h.observe(task)
	h.awaitState(w, "paused")
	h.control(task, drivers.ActionResume)
	h.awaitState(w, "running")
}

func testSuspend(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapSuspend)
	w := h.observe(task)
	h.awaitState(w, "running")
	for range 2 {
		h.control(task, drivers.ActionSuspend)
		h.awaitState(w, "suspended")
	}
	h.checkRunning(task)
	h.control(task, drivers.ActionResume)
	h.awaitState(w, "running")
	h.checkRunning(task)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	h.wait(task)
}

func testSuspendCrash(t *testing.T, h *harness) {
	task, handle := h.startVM(drivers.CapSuspend)
	h.control(task, drivers.ActionSuspend)
	h.crash()
	again, err := h.d.Start(h.ctx(), task)
	if err != nil || !again.StartedAt.Equal(handle.StartedAt) {
		t.Errorf("Start of a suspended VM = %+v, %v, want the same task", again, err)
	}
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	w := h.observe(task)
	h.awaitState(w, "suspended")
	h.checkRunning(task)
	h.control(task, drivers.ActionResume)
	h.awaitState(w, "running")
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover of a resumed VM: %v", err)
	}
	h.awaitState(h.observe(task), "running")
}

func testSuspendRemove(t *testing.T, h *harness) {
	task, handle := h.startVM(drivers.CapSuspend)
	h.control(task, drivers.ActionSuspend)
	if err := h.d.Remove(h.ctx(), task, handle); err != nil {
		t.Fatalf("Remove: %v", err)
	}
	h.checkNoLeftovers(task)
}

func testSuspendStop(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapSuspend)
	h.control(task, drivers.ActionSuspend)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", h.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	h.wait(task)
}

func testPowerdown(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapPowerdown)
	h.awaitSignalsIgnored(task)
	h.eventually("the guest to exit", func() bool {
		// A booting guest misses the button, so press it repeatedly.
		err := h.d.(drivers.Controller).Control(h.ctx(), task.ID, drivers.ActionPowerdown)
		if err != nil && !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Conflict) {
			t.Fatalf("Control: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = h.d.Wait(ctx, task.ID)
		return err == nil
	})
	if exit := h.wait(task); !exit.OK() {
		t.Errorf("the task exited with %+v, want code 0", exit)
	}
}

func testReset(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapReset)
	h.control(task, drivers.ActionReset)
	h.checkRunning(task)
	if h.d.Info().Has(drivers.CapNMI) {
		h.control(task, drivers.ActionNMI)
		h.checkRunning(task)
	}
}

func testFreeze(t *testing.T, h *harness) {
	capability[drivers.Controller](h, drivers.CapFreeze)
	h.skipUnless(h.f.Exec != nil, "Exec: a guest with an agent")
	var task *drivers.Task
	if h.f.Exec.Task != nil {
		_, task = h.execer()
	} else {
		task, _ = h.startVM(drivers.CapFreeze)
	}
	h.control(task, drivers.ActionFreeze)
	h.control(task, drivers.ActionThaw)
	h.checkRunning(task)
}

func testControlErrors(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapPause)
	p := h.d.(drivers.Controller)
	if err := p.Control(h.ctx(), task.ID, "sing"); !problem.Is(err, problem.Invalid) {
		t.Errorf("an unknown action: %v, want an Invalid error", err)
	}
	if err := p.Control(h.ctx(), task.ID+"x", drivers.ActionPause); !problem.Is(err, problem.NotFound) {
		t.Errorf("an unknown task: %v, want NotFound", err)
	}
	h.control(task, drivers.ActionPause)
	if err := p.Control(h.ctx(), task.ID, drivers.ActionPowerdown); !problem.Is(err, problem.Conflict) {
		t.Errorf("the power button of a paused VM: %v, want a Conflict", err)
	}
}

func testScreenshot(t *testing.T, h *harness) {
	p := capability[drivers.Screenshotter](h, drivers.CapScreenshot)
	task := h.task(h.f.Forever)
	h.start(task)
	image, err := p.Screenshot(h.ctx(), task.ID)
	if err != nil {
		t.Fatalf("Screenshot: %v", err)
	}
	if c, err := png.DecodeConfig(bytes.NewReader(image)); err != nil || c.Width == 0 || c.Height == 0 {
		t.Errorf("the screenshot: %+v, %v", c, err)
	}
	if _, err := p.Screenshot(h.ctx(), task.ID+"x"); !problem.Is(err, problem.NotFound) {
		t.Errorf("Screenshot of an unknown task = %v, want NotFound", err)
	}
}

func testObserve(t *testing.T, h *harness) {
	capability[drivers.Observer](h, drivers.CapObserve)
	task := h.task(h.f.Forever)
	h.start(task)
	w := h.observe(task)
	h.awaitState(w, "running")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- h.d.(drivers.Observer).Observe(ctx, task.ID, func(drivers.Condition) {}) }()
	cancel()
	if err := h.awaitReturn("a cancelled Observe", done); err == nil {
		t.Error("a cancelled Observe succeeded")
	}
}

func testObserveTaskExits(t *testing.T, h *harness) {
	capability[drivers.Observer](h, drivers.CapObserve)
	task := h.task(h.f.Forever)
	h.start(task)
	w := h.observe(task)
	h.awaitState(w, "running")
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if err := h.awaitReturn("Observe of an exited task", w.done); err != nil {
		t.Errorf("Observe = %v", err)
	}
}

func testVMExited(t *testing.T, h *harness) {
	task, _ := h.startVM(drivers.CapPause)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	h.wait(task)
	if err := h.d.(drivers.Controller).Control(h.ctx(), task.ID, drivers.ActionPause); !problem.Is(err, problem.NotFound) {
		t.Errorf("Control = %v, want NotFound", err)
	}
	if a, ok := drivers.As[drivers.Attacher](h.d, drivers.CapConsole); ok {
		err := a.Attach(h.ctx(), task.ID, drivers.CapConsole, &consoleClient{Reader: strings.NewReader("")})
		if !problem.Is(err, problem.NotFound) {
			t.Errorf("Attach = %v, want NotFound", err)
		}
	}
}
