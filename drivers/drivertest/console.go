package drivertest

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// Console is a task with a serial console.
type Console struct {
	Config Config
	// Greets is text that the task writes to the console unprompted.
	Greets string
	// Say is input for the console, and Answers is the expected response.
	Say, Answers string
}

// consoleClient is an io.ReadWriter for Attach. It reads input from a pipe and records the output.
type consoleClient struct {
	io.Reader
	safeBuffer
	keyboard *io.PipeWriter
}

func (w *consoleClient) Read(p []byte) (int, error) { return w.Reader.Read(p) }

// attach calls Attach in the background. The returned channel receives its result.
func (h *harness) attach(ctx context.Context, id string, channel drivers.Capability) (*consoleClient, <-chan error) {
	r, keyboard := io.Pipe()
	w := &consoleClient{Reader: r, keyboard: keyboard}
	h.t.Cleanup(func() { keyboard.Close() })
	done := make(chan error, 1)
	p := capability[drivers.Attacher](h, channel)
	go func() { done <- p.Attach(ctx, id, channel, w) }()
	return w, done
}

func (h *harness) awaitReturn(call string, done <-chan error) error {
	h.t.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(h.timeout()):
		h.t.Fatalf("%s did not return", call)
		return nil
	}
}

func (h *harness) consoleTask() *drivers.Task {
	h.t.Helper()
	capability[drivers.Attacher](h, drivers.CapConsole)
	h.skipUnless(h.f.Console != nil, "Console")
	return h.task(h.f.Console.Config)
}

func (w *consoleClient) outputContains(text string) func() bool {
	return func() bool { return strings.Contains(w.String(), text) }
}

func testConsoleScrollback(t *testing.T, h *harness) {
	task := h.consoleTask()
	h.start(task)
	h.eventually("the greeting in the log", func() bool { return strings.Contains(output(task, "stdout"), h.f.Console.Greets) })
	w, _ := h.attach(t.Context(), task.ID, drivers.CapConsole)
	h.eventually("the scrollback", w.outputContains(h.f.Console.Greets))
	_, _ = io.WriteString(w.keyboard, h.f.Console.Say)
	h.eventually("the response", w.outputContains(h.f.Console.Answers))
	if n := strings.Count(w.String(), h.f.Console.Greets); n != 1 {
		t.Errorf("the greeting appeared %d times: %q", n, w.String())
	}
}

func testConsoleShared(t *testing.T, h *harness) {
	task := h.consoleTask()
	h.start(task)
	one, _ := h.attach(t.Context(), task.ID, drivers.CapConsole)
	two, twoDone := h.attach(t.Context(), task.ID, drivers.CapConsole)
	h.eventually("the greeting", one.outputContains(h.f.Console.Greets))
	h.eventually("the greeting", two.outputContains(h.f.Console.Greets))
	_, _ = io.WriteString(one.keyboard, h.f.Console.Say)
	h.eventually("the response", one.outputContains(h.f.Console.Answers))
	h.eventually("the response at the second client", two.outputContains(h.f.Console.Answers))
	two.keyboard.Close()
	if err := h.awaitReturn("an Attach whose caller disconnected", twoDone); err != nil {
		t.Errorf("Attach = %v", err)
	}
	before := strings.Count(one.String(), h.f.Console.Answers)
	_, _ = io.WriteString(one.keyboard, h.f.Console.Say)
	h.eventually("the response after the second client disconnected", func() bool { return strings.Count(one.String(), h.f.Console.Answers) > before })
}

func testConsoleCrash(t *testing.T, h *harness) {
	task := h.consoleTask()
	handle := h.start(task)
	first, _ := h.attach(t.Context(), task.ID, drivers.CapConsole)
	h.eventually("the greeting", first.outputContains(h.f.Console.Greets))
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	w, _ := h.attach(t.Context(), task.ID, drivers.CapConsole)
	h.eventually("the scrollback after a crash", w.outputContains(h.f.Console.Greets))
	_, _ = io.WriteString(w.keyboard, h.f.Console.Say)
	h.eventually("the response after a crash", w.outputContains(h.f.Console.Answers))
}

func testConsoleCancel(t *testing.T, h *harness) {
	task := h.consoleTask()
	h.start(task)
	ctx, cancel := context.WithCancel(t.Context())
	_, done := h.attach(ctx, task.ID, drivers.CapConsole)
	cancel()
	if err := h.awaitReturn("an Attach that was cancelled", done); err == nil {
		t.Error("a cancelled Attach succeeded")
	}
	h.checkRunning(task)
}

func testConsoleTaskExits(t *testing.T, h *harness) {
	task := h.consoleTask()
	h.start(task)
	w, done := h.attach(t.Context(), task.ID, drivers.CapConsole)
	h.eventually("the greeting", w.outputContains(h.f.Console.Greets))
	if err := h.d.Stop(h.ctx(), task.ID, "SIGTERM", 0); err != nil {
		t.Fatalf("Stop: %v", err)
	}
	_ = h.awaitReturn("an Attach whose task has exited", done)
}

func testAttachErrors(t *testing.T, h *harness) {
	p := capability[drivers.Attacher](h, drivers.CapConsole)
	task := h.task(h.f.Forever)
	h.start(task)
	if err := p.Attach(h.ctx(), task.ID, "telephone", &consoleClient{Reader: strings.NewReader("")}); !problem.Is(err, problem.Invalid) {
		t.Errorf("Attach to an unknown channel = %v, want an Invalid error", err)
	}
	if err := p.Attach(h.ctx(), task.ID+"x", drivers.CapConsole, &consoleClient{Reader: strings.NewReader("")}); !problem.Is(err, problem.NotFound) {
		t.Errorf("Attach to an unknown task = %v, want NotFound", err)
	}
}

func testDisplay(t *testing.T, h *harness) {
	task := h.task(h.f.Forever)
	capability[drivers.Attacher](h, drivers.CapVNC)
	h.start(task)
	for range 2 {
		w, done := h.attach(t.Context(), task.ID, drivers.CapVNC)
		h.eventually("the RFB version line", w.outputContains("RFB 003.008\n"))
		w.keyboard.Close()
		if err := h.awaitReturn("an Attach whose caller disconnected", done); err != nil {
			t.Errorf("Attach = %v", err)
		}
	}
}
