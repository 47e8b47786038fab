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

func testInfo(t *testing.T, b *harness) {
	info := b.d.Info()
	if info.Name == "" || info.Version == "" {
		t.Errorf("Info lacks a name or a version: %+v", info)
	}
	probe, err := b.d.Probe(b.ctx())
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

func testStartTwice(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	first := b.start(task)
	second := b.start(task)
	if first.PID != second.PID || !first.StartedAt.Equal(second.StartedAt) {
		t.Errorf("Start returned %+v, then %+v", first, second)
	}
	b.checkRunning(task)
}

func testExitCodes(t *testing.T, b *harness) {
	b.skipUnless(b.f.ExitWith != nil, "ExitWith")
	for _, code := range []int{0, 1, 42, 255} {
		if code != b.code(code) {
			continue
		}
		task := b.task(b.f.ExitWith(0, code))
		before := time.Now()
		b.start(task)
		exit := b.wait(task)
		if exit.Code != code || exit.Signal != 0 || exit.OOMKilled || exit.Err != "" {
			t.Errorf("the task exited with %+v, want code %d", exit, code)
		}
		if exit.At.Before(before.Add(-time.Second)) || exit.At.After(time.Now().Add(time.Second)) {
			t.Errorf("exit time %v is not current", exit.At)
		}
	}
}

func testWaitRepeatedly(t *testing.T, b *harness) {
	b.skipUnless(b.f.ExitWith != nil, "ExitWith")
	task := b.task(b.f.ExitWith(100*time.Millisecond, b.code(7)))
	b.start(task)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 2 {
				if exit, err := b.d.Wait(b.ctx(), task.ID); err != nil || exit.Code != b.code(7) || exit.Signal != 0 {
					t.Errorf("Wait = %+v, %v", exit, err)
				}
			}
		})
	}
	wg.Wait()
}

func testWaitContext(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	b.start(task)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() {
		_, err := b.d.Wait(ctx, task.ID)
		done <- err
	}()
	cancel()
	if err := <-done; err == nil || !(errors.Is(err, context.Canceled) || problem.Is(err, problem.Canceled)) {
		t.Errorf("Wait returned %v, want the context's error", err)
	}
	b.checkRunning(task)
}

func testStopSignalsFirst(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	b.start(task)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", b.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := b.wait(task); exit.Signal == int(syscall.SIGKILL) {
		t.Errorf("the task was killed: %+v", exit)
	}
}

func testStopKills(t *testing.T, b *harness) {
	b.skipUnless(b.f.Stubborn != nil, "Stubborn")
	task := b.task(b.f.Stubborn)
	b.start(task)
	b.awaitSignalsIgnored(task)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", 50*time.Millisecond); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := b.wait(task); exit.Signal != int(syscall.SIGKILL) || exit.OOMKilled {
		t.Errorf("the task exited with %+v, want signal 9", exit)
	}
}

// awaitSignalsIgnored waits until a task has started to ignore signals: for its output if it
// prints any, and otherwise for a short time.
func (h *harness) awaitSignalsIgnored(task *drivers.Task) {
	h.t.Helper()
	for range 60 {
		if output(task, "stdout") != "" {
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func testStopZeroTimeout(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	b.start(task)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := b.wait(task); exit.Signal != int(syscall.SIGKILL) {
		t.Errorf("the task exited with %+v, want signal 9", exit)
	}
}

func testStopContext(t *testing.T, b *harness) {
	b.skipUnless(b.f.Stubborn != nil, "Stubborn")
	task := b.task(b.f.Stubborn)
	b.start(task)
	b.awaitSignalsIgnored(task)
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := b.d.Stop(ctx, task.ID, "SIGTERM", b.timeout()); err == nil {
		t.Error("Stop succeeded on a task that ignores the signal")
	}
	b.checkRunning(task)
}

func testStopExited(t *testing.T, b *harness) {
	b.skipUnless(b.f.ExitWith != nil, "ExitWith")
	task := b.task(b.f.ExitWith(0, b.code(3)))
	b.start(task)
	b.wait(task)
	for range 2 {
		if err := b.d.Stop(b.ctx(), task.ID, "SIGTERM", b.timeout()); err != nil {
			t.Fatalf("Stop: %v", err)
		}
	}
	if exit := b.wait(task); exit.Code != b.code(3) || exit.Signal != 0 {
		t.Errorf("Stop changed the exit status: %+v", exit)
	}
}

func testStopBadSignal(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	b.start(task)
	if err := b.d.Stop(b.ctx(), task.ID, "SIGNAL", b.timeout()); !problem.Is(err, problem.Invalid) {
		t.Errorf("Stop = %v, want an Invalid error", err)
	}
	b.checkRunning(task)
}

func testRemoveKills(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	handle := b.start(task)
	if err := b.d.Remove(b.ctx(), task, handle); err != nil {
		t.Fatalf("Remove: %v", err)
	}
	b.checkNoLeftovers(task)
	if _, err := b.d.Wait(b.ctx(), task.ID); !problem.Is(err, problem.NotFound) {
		t.Errorf("Wait after Remove = %v, want NotFound", err)
	}
	if err := b.d.Recover(b.ctx(), task, handle); !problem.Is(err, problem.NotFound) {
		t.Errorf("Recover after Remove = %v, want NotFound", err)
	}
}

func testRemoveTwice(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	if err := b.d.Remove(b.ctx(), task, nil); err != nil {
		t.Errorf("Remove of an unknown task: %v", err)
	}
	handle := b.start(task)
	for range 2 {
		if err := b.d.Remove(b.ctx(), task, handle); err != nil {
			t.Errorf("Remove: %v", err)
		}
	}
}

func testStartAfterRemove(t *testing.T, b *harness) {
	b.skipUnless(b.f.ExitWith != nil, "ExitWith")
	task := b.task(b.f.ExitWith(0, b.code(5)))
	for range 2 {
		handle := b.start(task)
		if exit := b.wait(task); exit.Code != b.code(5) || exit.Signal != 0 {
			t.Fatalf("the task exited with %+v", exit)
		}
		if err := b.d.Remove(b.ctx(), task, handle); err != nil {
			t.Fatalf("Remove: %v", err)
		}
	}
}

func testUnknown(t *testing.T, b *harness) {
	task := b.task(b.f.Forever)
	handle := &drivers.Handle{Driver: b.d.Info().Name, Version: 1, PID: 1, StartedAt: time.Now()}
	_, waitErr := b.d.Wait(b.ctx(), task.ID)
	for name, err := range map[string]error{
		"Recover": b.d.Recover(b.ctx(), task, handle),
		"Wait":    waitErr,
		"Stop":    b.d.Stop(b.ctx(), task.ID, "SIGTERM", 0),
	} {
		if !problem.Is(err, problem.NotFound) {
			t.Errorf("%s = %v, want NotFound", name, err)
		}
	}
}

func testInvalid(t *testing.T, b *harness) {
	b.skipUnless(len(b.f.Invalid) > 0, "Invalid")
	for field, c := range b.f.Invalid {
		t.Run(field, func(t *testing.T) {
			task := b.task(c)
			err := b.d.Prepare(b.ctx(), task, nil)
			if err == nil {
				_, err = b.d.Start(b.ctx(), task)
			}
			if !problem.Is(err, problem.Invalid) || problem.From(err).Field != field {
				t.Errorf("got %v, want an Invalid error for %s", err, field)
			}
			b.checkNoLeftovers(task)
		})
	}
}

func testFailing(t *testing.T, b *harness) {
	b.skipUnless(len(b.f.Failing) > 0, "Failing")
	for name, c := range b.f.Failing {
		t.Run(name, func(t *testing.T) {
			task := b.task(c)
			if err := b.d.Prepare(b.ctx(), task, nil); err != nil {
				t.Fatalf("Prepare: %v", err)
			}
			_, err := b.d.Start(b.ctx(), task)
			if err == nil {
				t.Fatal("Start succeeded")
			}
			if p := problem.From(err); p.Kind == problem.Internal || strings.TrimSpace(p.Reason) == "" {
				t.Errorf("Start's error is internal or has no reason: %s: %v", p.Kind, err)
			}
			t.Logf("Start returned: %v", err)
			if _, err := b.d.Wait(b.ctx(), task.ID); !problem.Is(err, problem.NotFound) {
				t.Errorf("Wait after a failed Start = %v, want NotFound", err)
			}
			if err := b.d.Remove(b.ctx(), task, nil); err != nil {
				t.Errorf("Remove: %v", err)
			}
			b.checkNoLeftovers(task)
		})
	}
}

// testCancelledStart checks that a cancelled Start either starts the task or leaves nothing
// behind.
func testCancelledStart(t *testing.T, b *harness) {
	for _, after := range []time.Duration{0, time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond} {
		task := b.task(b.f.Forever)
		if err := b.d.Prepare(b.ctx(), task, nil); err != nil {
			t.Fatalf("Prepare: %v", err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), after)
		_, err := b.d.Start(ctx, task)
		cancel()
		if err == nil {
			b.checkRunning(task)
			continue
		}
		// The runner calls Remove after every failed Start.
		if err := b.d.Remove(b.ctx(), task, nil); err != nil {
			t.Errorf("Remove: %v", err)
		}
		b.checkNoLeftovers(task)
	}
}

func testMany(t *testing.T, b *harness) {
	b.skipUnless(b.f.ExitWith != nil, "ExitWith")
	var wg sync.WaitGroup
	for i := range 6 {
		task := b.task(b.f.ExitWith(20*time.Millisecond, b.code(i)))
		wg.Go(func() {
			if _, err := b.d.Start(b.ctx(), task); err != nil {
				t.Errorf("Start: %v", err)
				return
			}
			if exit, err := b.d.Wait(b.ctx(), task.ID); err != nil || exit.Code != b.code(i) || exit.Signal != 0 {
				t.Errorf("Wait = %+v, %v, want code %d", exit, err, b.code(i))
			}
		})
	}
	wg.Wait()
}

func testOOM(t *testing.T, b *harness) {
	b.skipUnless(b.f.Hog != nil, "Hog")
	task := b.task(b.f.Hog(256))
	b.start(task)
	if exit := b.wait(task); !exit.OOMKilled {
		t.Errorf("the task exited with %+v, want OOMKilled", exit)
	}
	small := b.task(b.f.Hog(8))
	b.start(small)
	if err := b.d.Stop(b.ctx(), small.ID, "SIGTERM", b.timeout()); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	if exit := b.wait(small); exit.OOMKilled {
		t.Errorf("a task within its grant exited with %+v", exit)
	}
}
