package drivertest

import (
	"os"
	"strings"
	"testing"
)

// logTests check the handling of a task's output.
var logTests = map[string]func(*testing.T, *harness){
	"streams are separate":           testStreams,
	"files are bounded":              testLogBounds,
	"output continues after a crash": testLogsAfterCrash,
	"output is complete at exit":     testLogsComplete,
}

func testStreams(t *testing.T, h *harness) {
	h.skipUnless(h.f.Print != nil, "Print")
	task := h.task(h.f.Print("to stdout", "to stderr"))
	h.start(task)
	h.eventually("the output", func() bool {
		return strings.Contains(output(task, "stdout"), "to stdout") && strings.Contains(output(task, "stderr"), "to stderr")
	})
	if strings.Contains(output(task, "stdout"), "to stderr") || strings.Contains(output(task, "stderr"), "to stdout") {
		t.Error("the streams are mixed")
	}
}

func testLogBounds(t *testing.T, h *harness) {
	h.skipUnless(h.f.Flood != nil, "Flood")
	task := h.task(h.f.Flood(1 << 20))
	task.Logs.MaxFiles, task.Logs.MaxFileBytes = 3, 100_000
	h.start(task)
	if exit := h.wait(task); !exit.OK() {
		t.Fatalf("the task exited with %+v", exit)
	}
	files := logFiles(task, "stdout")
	if len(files) != 3 {
		t.Errorf("%d files are kept, want 3: %v", len(files), files)
	}
	for _, name := range files {
		info, err := os.Stat(name)
		if err != nil || info.Size() > task.Logs.MaxFileBytes {
			t.Errorf("%s: %d bytes, %v", name, info.Size(), err)
		}
	}
	if !strings.HasSuffix(strings.Join(files, " "), ".stdout.10") {
		t.Errorf("the newest file is not number 10: %v", files)
	}
}

func testLogsComplete(t *testing.T, h *harness) {
	h.skipUnless(h.f.Flood != nil, "Flood")
	task := h.task(h.f.Flood(300_000))
	h.start(task)
	h.wait(task)
	// All output is in the files by the time Wait has returned.
	if got := len(output(task, "stdout")); got != 300_000 {
		t.Errorf("%d bytes are kept, want 300000", got)
	}
}

func testLogsAfterCrash(_ *testing.T, h *harness) {
	h.skipUnless(h.f.Ticks != nil, "Ticks")
	task := h.task(h.f.Ticks)
	handle := h.start(task)
	h.eventually("output", func() bool { return output(task, "stdout") != "" })
	h.crash()
	before := len(output(task, "stdout"))
	if !h.f.LateLogs {
		h.eventually("output while no agent runs", func() bool { return len(output(task, "stdout")) > before })
	}
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		h.t.Fatalf("Recover: %v", err)
	}
	before = len(output(task, "stdout"))
	h.eventually("output after Recover", func() bool { return len(output(task, "stdout")) > before })
}
