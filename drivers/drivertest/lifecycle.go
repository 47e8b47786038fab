package drivertest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// lifecycleTests check the methods of Driver without agent crashes.
var lifecycleTests = map[string]func(*testing.T, *harness){
	"info and probe":                           testInfo,
	"start is idempotent":                      testStartTwice,
	"exit codes":                               testExitCodes,
	"repeated and concurrent waits":            testWaitRepeatedly,
	"wait honours cancellation":                testWaitContext,
	"stop sends the signal first":              testStopSignalsFirst,
	"stop kills after the timeout":             testStopKills,
	"stop with zero timeout kills immediately": testStopZeroTimeout,
	"stop honours cancellation":                testStopContext,
	"stop of an exited task":                   testStopExited,
	"stop refuses an unknown signal":           testStopBadSignal,
	"remove kills":                             testRemoveKills,
	"remove is idempotent":                     testRemoveTwice,
	"start again after remove":                 testStartAfterRemove,
	"unknown tasks are not found":              testUnknown,
	"invalid config names the field":           testInvalid,
	"failed start leaves nothing":              testFailing,
	"cancelled start leaves nothing":           testCancelledStart,
	"concurrent tasks":                         testMany,
	"exceeding the memory limit kills":         testOOM,
}

func testInfo(t *testing.T, h *harness) {
	info := h.d.Info()
	if info.Name == "" || info.Version == "" {
		t.Errorf("Info lacks a name or a version: %+v", info)
	}
	probe, err := h.d.Probe(h.ctx())
	if err != nil {
		t.Fatalf("Probe: %v", err)
	}
	if !probe.GetHealthy() {
		t.Fatalf("Probe: not healthy: %s", probe.GetMessage())
	}
	if probe.GetName() != info.Name || probe.GetVersion() != info.Version {
		t.Errorf("Probe reports %s %s, Info reports %s %s", probe.GetName(), probe.GetVersion(), info.Name, info.Version)
	}
	if len(probe.GetCapabilities()) != len(info.Capabilities) {
		t.Errorf("Probe's capabilities %v differ from Info's %v", probe.GetCapabilities(), info.Capabilities)
	}
}

func testStartTwice(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	first := h.start(task)
	second := h.start(task)
	if first.PID != second.PID || !first.StartedAt.Equal(second.StartedAt) {
		t.Errorf("Start returned %+v, then %+v", first, second)
	}
	h.checkRunning(task)
}

func testExitCodes(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	for _, code := range []int{0, 1, 42, 255} {
		if code != h.code(code) {
			continue
		}
		task := h.task(h.f.ExitWith(0, code))
		before := time.Now()
		h.start(task)
		exit := h.wait(task)
		if exit.Code != code || exit.Signal != 0 || exit.OOMKilled || exit.Err != "" {
			t.Errorf("the task exited with %+v, want code %d", exit, code)
		}
		if exit.At.Before(before.Add(-time.Second)) || exit.At.After(time.Now().Add(time.Second)) {
			t.Errorf("exit time %v is not current", exit.At)
		}
	}
}

func testWaitRepeatedly(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	task := h.task(h.f.ExitWith(100*time.Millisecond, h.code(7)))
	h.start(task)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 2 {
				if exit, err := h.d.Wait(h.ctx(), task.ID); err != nil || exit.Code != h.code(7) || exit.Signal != 0 {
					t.Errorf("Wait = %+v, %v", exit, err)
				}
			}
		})
	}
	wg.Wait()
}

func testWaitContext(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	h.start(task)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() {
		_, err := h.d.Wait(ctx, task.ID)
		done <- err
	}()
	cancel()
	if err := <-done; err == nil || !(errors.Is(err, context.Canceled) || problem.Is(err, problem.Canceled)) {
		t.Errorf("Wait returned %v, want the context's error", err)
	}
	h.checkRunning(task)
}

func testStopSignalsFirst(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	h.start(task)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", h.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := h.wait(task); exit.Signal == int(syscall.SIGKILL) {
		t.Errorf("the task was killed: %+v", exit)
	}
}

func testStopKills(t *testing.T, h *harness) {
	h.skipUnless(h.f.Stubborn != nil, "Stubborn")
	task := h.task(h.f.Stubborn)
	h.start(task)
	h.awaitSignalsIgnored(task)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 50*time.Millisecond); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := h.wait(task); exit.Signal != int(syscall.SIGKILL) || exit.OOMKilled {
		t.Errorf("the task exited with %+v, want signal 9", exit)
	}
}

// awaitSignalsIgnored gives a task time to start ignoring signals. It returns when the task has
// printed something, or after a short delay.
func (h *harness) awaitSignalsIgnored(task *drivers.Task) {
	h.t.Helper()
	for range 60 {
		if output(task, "stdout") != "" {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func testStopZeroTimeout(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	h.start(task)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := h.wait(task); exit.Signal != int(syscall.SIGKILL) {
		t.Errorf("the task exited with %+v, want signal 9", exit)
	}
}

func testStopContext(t *testing.T, h *harness) {
	h.skipUnless(h.f.Stubborn != nil, "Stubborn")
	task := h.task(h.f.Stubborn)
	h.start(task)
	h.awaitSignalsIgnored(task)
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := h.d.Stop(ctx, task.ID, "SIGTERM", h.timeout()); err == nil {
		t.Error("Stop succeeded on a task that ignores the signal")
	}
	h.checkRunning(task)
}

func testStopExited(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	task := h.task(h.f.ExitWith(0, h.code(3)))
	h.start(task)
	h.wait(task)
	for range 2 {
		if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", h.timeout()); err != nil {
			t.Fatalf("Stop: %v", err)
		}
	}
	if exit := h.wait(task); exit.Code != h.code(3) || exit.Signal != 0 {
		t.Errorf("Stop changed the exit status: %+v", exit)
	}
}

func testStopBadSignal(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	h.start(task)
	if err := h.d.Stop(h.ctx(), task.ID, "SIGNAL", h.timeout()); !problem.Is(err, problem.Invalid) {
		t.Errorf("Stop = %v, want an Invalid error", err)
	}
	h.checkRunning(task)
}

func testRemoveKills(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	handle := h.start(task)
	if err := h.d.Remove(h.ctx(), task, handle); err != nil {
		t.Fatalf("Remove: %v", err)
	}
	h.checkNoLeftovers(task)
	if _, err := h.d.Wait(h.ctx(), task.ID); !problem.Is(err, problem.NotFound) {
		t.Errorf("Wait after Remove = %v, want NotFound", err)
	}
	if err := h.d.Recover(h.ctx(), task, handle); !problem.Is(err, problem.NotFound) {
		t.Errorf("Recover after Remove = %v, want NotFound", err)
	}
}

func testRemoveTwice(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	if err := h.d.Remove(h.ctx(), task, nil); err != nil {
		t.Errorf("Remove of an unknown task: %v", err)
	}
	handle := h.start(task)
	for range 2 {
		if err := h.d.Remove(h.ctx(), task, handle); err != nil {
			t.Errorf("Remove: %v", err)
		}
	}
}

func testStartAfterRemove(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	task := h.task(h.f.ExitWith(0, h.code(5)))
	for range 2 {
		handle := h.start(task)
		if exit := h.wait(task); exit.Code != h.code(5) || exit.Signal != 0 {
			t.Fatalf("the task exited with %+v", exit)
		}
		if err := h.d.Remove(h.ctx(), task, handle); err != nil {
			t.Fatalf("Remove: %v", err)
		}
	}
}

func testUnknown(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	handle := &drivers.Handle{Driver: h.d.Info().Name, Version: 1, PID: 1, StartedAt: time.Now()}
	_, waitErr := h.d.Wait(h.ctx(), task.ID)
	for name, err := range map[string]error{
		"Recover": h.d.Recover(h.ctx(), task, handle),
		"Wait":    waitErr,
		"Stop":    h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0),
	} {
		if !problem.Is(err, problem.NotFound) {
			t.Errorf("%s = %v, want NotFound", name, err)
		}
	}
}

func testInvalid(t *testing.T, h *harness) {
	h.skipUnless(len(h.f.Invalid) > 0, "Invalid")
	for field, c := range h.f.Invalid {
		t.Run(field, func(t *testing.T) {
			task := h.task(c)
			err := h.d.Prepare(h.ctx(), task, nil)
			if err == nil {
				_, err = h.d.Start(h.ctx(), task)
			}
			if !problem.Is(err, problem.Invalid) || problem.From(err).Field != field {
				t.Errorf("got %v, want an Invalid error for %s", err, field)
			}
			h.checkNoLeftovers(task)
		})
	}
}

func testFailing(t *testing.T, h *harness) {
	h.skipUnless(len(h.f.Failing) > 0, "Failing")
	for name, c := range h.f.Failing {
		t.Run(name, func(t *testing.T) {
			task := h.task(c)
			if err := h.d.Prepare(h.ctx(), task, nil); err != nil {
				t.Fatalf("Prepare: %v", err)
			}
			_, err := h.d.Start(h.ctx(), task)
			if err == nil {
				t.Fatal("Start succeeded")
			}
			if p := problem.From(err); p.Kind == problem.Internal || strings.TrimSpace(p.Reason) == "" {
				t.Errorf("Start's error is internal or has no reason: %s: %v", p.Kind, err)
			}
			t.Logf("Start returned: %v", err)
			if _, err := h.d.Wait(h.ctx(), task.ID); !problem.Is(err, problem.NotFound) {
				t.Errorf("Wait after a failed Start = %v, want NotFound", err)
			}
			if err := h.d.Remove(h.ctx(), task, nil); err != nil {
				t.Errorf("Remove: %v", err)
			}
			h.checkNoLeftovers(task)
		})
	}
}

// testCancelledStart checks that a cancelled Start either starts the task or leaves nothing
// behind.
func testCancelledStart(t *testing.T, h *harness) {
	for _, after := range []time.Duration{0, time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond} {
		task := h.task(h.f.Forever)
		if err := h.d.Prepare(h.ctx(), task, nil); err != nil {
			t.Fatalf("Prepare: %v", err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), after)
		_, err := h.d.Start(ctx, task)
		cancel()
		if err == nil {
			h.checkRunning(task)
			continue
		}
		// The runner calls Remove after every failed Start.
		if err := h.d.Remove(h.ctx(), task, nil); err != nil {
			t.Errorf("Remove: %v", err)
		}
		h.checkNoLeftovers(task)
	}
}

func testMany(t *testing.T, h *harness) {
	h.skipUnless(h.f.ExitWith != nil, "ExitWith")
	var wg sync.WaitGroup
	for i := range 6 {
		task := h.task(h.f.ExitWith(20*time.Millisecond, h.code(i)))
		wg.Go(func() {
			if _, err := h.d.Start(h.ctx(), task); err != nil {
				t.Errorf("Start: %v", err)
				return
			}
			if exit, err := h.d.Wait(h.ctx(), task.ID); err != nil || exit.Code != h.code(i) || exit.Signal != 0 {
				t.Errorf("Wait = %+v, %v, want code %d", exit, err, h.code(i))
			}
		})
	}
	wg.Wait()
}

func testOOM(t *testing.T, h *harness) {
	h.skipUnless(h.f.Hog != nil, "Hog")
	task := h.task(h.f.Hog(256))
	h.start(task)
	if exit := h.wait(task); !exit.OOMKilled {
		t.Errorf("the task exited with %+v, want OOMKilled", exit)
	}
	small := h.task(h.f.Hog(8))
	h.start(small)
	if err := h.d.Stop(h.ctx(), small.ID, "SIGTERM", h.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := h.wait(small); exit.OOMKilled {
		t.Errorf("a task within its grant exited with %+v", exit)
	}
}
