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
	"moves":                                       testMigrate,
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

func testPause(_ *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapPause)
	w := b.observe(task)
	b.awaitState(w, "running")
	for range 2 {
		b.control(task, drivers.ActionPause)
		b.awaitState(w, "paused")
	}
	b.checkRunning(task)
	for range 2 {
		b.control(task, drivers.ActionResume)
		b.awaitState(w, "running")
	}
}

func testPauseCrash(t *testing.T, b *harness) {
	task, handle := b.startVM(drivers.CapPause)
	b.control(task, drivers.ActionPause)
	b.crash()
	if err := b.d.Recover(b.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	w := b.observe(task)
	b.awaitState(w, "paused")
	b.control(task, drivers.ActionResume)
	b.awaitState(w, "running")
}

func testSuspend(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapSuspend)
	w := b.observe(task)
	b.awaitState(w, "running")
	for range 2 {
		b.control(task, drivers.ActionSuspend)
		b.awaitState(w, "suspended")
	}
	b.checkRunning(task)
	b.control(task, drivers.ActionResume)
	b.awaitState(w, "running")
	b.checkRunning(task)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	b.wait(task)
}

func testSuspendCrash(t *testing.T, b *harness) {
	task, handle := b.startVM(drivers.CapSuspend)
	b.control(task, drivers.ActionSuspend)
	b.crash()
	again, err := b.d.Start(b.ctx(), task)
	if err != nil || !again.StartedAt.Equal(handle.StartedAt) {
		t.Errorf("Start of a suspended VM = %+v, %v, want the same task", again, err)
	}
	b.crash()
	if err := b.d.Recover(b.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	w := b.observe(task)
	b.awaitState(w, "suspended")
	b.checkRunning(task)
	b.control(task, drivers.ActionResume)
	b.awaitState(w, "running")
	b.crash()
	if err := b.d.Recover(b.ctx(), task, handle); err != nil {
		t.Fatalf("Recover of a resumed VM: %v", err)
	}
	b.awaitState(b.observe(task), "running")
}

func testSuspendRemove(t *testing.T, b *harness) {
	task, handle := b.startVM(drivers.CapSuspend)
	b.control(task, drivers.ActionSuspend)
	if err := b.d.Remove(b.ctx(), task, handle); err != nil {
		t.Fatalf("Remove: %v", err)
	}
	b.checkNoLeftovers(task)
}

func testSuspendStop(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapSuspend)
	b.control(task, drivers.ActionSuspend)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", b.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	b.wait(task)
}

func testPowerdown(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapPowerdown)
	b.awaitSignalsIgnored(task)
	b.eventually("the guest to exit", func() bool {
		// A booting guest misses the button, so press it repeatedly.
		err := b.d.(drivers.Controller).Control(b.ctx(), task.ID, drivers.ActionPowerdown)
		if err != nil && !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Conflict) {
			t.Fatalf("Control: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = b.d.Wait(ctx, task.ID)
		return err == nil
	})
	if exit := b.wait(task); !exit.OK() {
		t.Errorf("the task exited with %+v, want code 0", exit)
	}
}

func testReset(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapReset)
	b.control(task, drivers.ActionReset)
	b.checkRunning(task)
	if b.d.Info().Has(drivers.CapNMI) {
		b.control(task, drivers.ActionNMI)
		b.checkRunning(task)
	}
}

func testFreeze(t *testing.T, b *harness) {
	capability[drivers.Controller](b, drivers.CapFreeze)
	b.skipUnless(b.f.Exec != nil, "Exec: a guest with an agent")
	var task *drivers.Task
	if b.f.Exec.Task != nil {
		_, task = b.execer()
	} else {
		task, _ = b.startVM(drivers.CapFreeze)
	}
	b.control(task, drivers.ActionFreeze)
	b.control(task, drivers.ActionThaw)
	b.checkRunning(task)
}

func testControlErrors(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapPause)
	p := b.d.(drivers.Controller)
	if err := p.Control(b.ctx(), task.ID, "sing"); !problem.Is(err, problem.Invalid) {
		t.Errorf("an unknown action: %v, want an Invalid error", err)
	}
	if err := p.Control(b.ctx(), task.ID+"x", drivers.ActionPause); !problem.Is(err, problem.NotFound) {
		t.Errorf("an unknown task: %v, want NotFound", err)
	}
	b.control(task, drivers.ActionPause)
	if err := p.Control(b.ctx(), task.ID, drivers.ActionPowerdown); !problem.Is(err, problem.Conflict) {
		t.Errorf("the power button of a paused VM: %v, want a Conflict", err)
	}
}

func testScreenshot(t *testing.T, b *harness) {
	p := capability[drivers.Screenshotter](b, drivers.CapScreenshot)
	task := b.task(b.f.Forever)
	b.start(task)
	image, err := p.Screenshot(b.ctx(), task.ID)
	if err != nil {
		t.Fatalf("Screenshot: %v", err)
	}
	if c, err := png.DecodeConfig(bytes.NewReader(image)); err != nil || c.Width == 0 || c.Height == 0 {
		t.Errorf("the screenshot: %+v, %v", c, err)
	}
	if _, err := p.Screenshot(b.ctx(), task.ID+"x"); !problem.Is(err, problem.NotFound) {
		t.Errorf("Screenshot of an unknown task = %v, want NotFound", err)
	}
}

func testObserve(t *testing.T, b *harness) {
	capability[drivers.Observer](b, drivers.CapObserve)
	task := b.task(b.f.Forever)
	b.start(task)
	w := b.observe(task)
	b.awaitState(w, "running")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- b.d.(drivers.Observer).Observe(ctx, task.ID, func(drivers.Condition) {}) }()
	cancel()
	if err := b.awaitReturn("a cancelled Observe", done); err == nil {
		t.Error("a cancelled Observe succeeded")
	}
}

func testObserveTaskExits(t *testing.T, b *harness) {
	capability[drivers.Observer](b, drivers.CapObserve)
	task := b.task(b.f.Forever)
	b.start(task)
	w := b.observe(task)
	b.awaitState(w, "running")
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if err := b.awaitReturn("Observe of an exited task", w.done); err != nil {
		t.Errorf("Observe = %v", err)
	}
}

func testVMExited(t *testing.T, b *harness) {
	task, _ := b.startVM(drivers.CapPause)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	b.wait(task)
	if err := b.d.(drivers.Controller).Control(b.ctx(), task.ID, drivers.ActionPause); !problem.Is(err, problem.NotFound) {
		t.Errorf("Control = %v, want NotFound", err)
	}
	if a, ok := drivers.As[drivers.Attacher](b.d, drivers.CapConsole); ok {
		err := a.Attach(b.ctx(), task.ID, drivers.CapConsole, &consoleClient{Reader: strings.NewReader("")})
		if !problem.Is(err, problem.NotFound) {
			t.Errorf("Attach = %v, want NotFound", err)
		}
	}
}
