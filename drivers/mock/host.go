package mock

import (
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Host holds the mock tasks. It outlives its drivers, as a real host outlives its agent. To
// simulate an agent restart, create a new driver with the same Host.
type Host struct {
	network *Network // nil disables migration

	mu    sync.Mutex
	pid   int
	tasks map[string]*task
	// prepared holds the tasks between Prepare and Remove.
	prepared map[string]bool
}

// NewHost returns an empty host that does not support migration. Network.NewHost returns one that
// does.
func NewHost() *Host { return (*Network)(nil).NewHost() }

// Reboot terminates all tasks and discards their state.
func (h *Host) Reboot() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, t := range h.tasks {
		t.exitLocked(drivers.Exit{Signal: int(syscall.SIGKILL)})
	}
	clear(h.tasks)
	clear(h.prepared)
}

// Running returns the number of running tasks.
func (h *Host) Running() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for _, t := range h.tasks {
		if t.runs() {
			n++
		}
	}
	return n
}

// Runs reports whether a task is running.
func (h *Host) Runs(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.tasks[id]
	return t != nil && t.runs()
}

// Grants returns the latest grant of each running task.
func (h *Host) Grants() map[string]*berthv1.TaskGrant {
	h.mu.Lock()
	defer h.mu.Unlock()
	grants := map[string]*berthv1.TaskGrant{}
	for id, t := range h.tasks {
		if t.exit == nil {
			grants[id] = t.grant
		}
	}
	return grants
}

// Starts returns how often a task was actually started, which reveals duplicate runs. A Start that
// found the task running does not count.
func (h *Host) Starts(id string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t := h.tasks[id]; t != nil {
		return t.starts
	}
	return 0
}

// End simulates a task's exit with the given status. It returns false if the task is not running.
func (h *Host) End(id string, exit drivers.Exit) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.tasks[id]
	return t != nil && t.exitLocked(exit)
}

// Has reports whether the host has any state for the task.
func (h *Host) Has(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.tasks[id] != nil || h.prepared[id]
}

// task is one run of a task, guarded by its host's mu.
type task struct {
	host    *Host
	config  *berthv1.MockConfig
	pid     int
	started time.Time
	starts  int
	grant   *berthv1.TaskGrant
	timer   *time.Timer // makes the task exit; nil if it runs until stopped
	signals []syscall.Signal

	sent bool // paused after Send: another host has a complete copy

	exited chan struct{} // closed when exit is set
	exit   *drivers.Exit

	vm
}

// startLocked starts a task.
func (h *Host) startLocked(id string, c *berthv1.MockConfig) *task {
	h.pid++
	t := &task{host: h, config: c, pid: h.pid, started: time.Now(), starts: 1, exited: make(chan struct{}), vm: newVM(c.GetStdout())}
	h.tasks[id] = t
	if d := c.GetRunFor().AsDuration(); d > 0 {
		exit := drivers.Exit{Code: int(c.GetExitCode()), Signal: int(c.GetExitSignal()), OOMKilled: c.GetOom()}
		t.exitAfter(d, exit)
	}
	return t
}

// addStopped adds a stopped VM, which has no process.
func (h *Host) addStopped(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.startLocked(id, nil)
	t.pid, t.state = 0, berthv1.ConditionStopped
}

func (t *task) runs() bool { return t.exit == nil && !t.sent && t.state != berthv1.ConditionStopped }

// exitAfter makes the task exit after d.
func (t *task) exitAfter(d time.Duration, exit drivers.Exit) {
	t.timer = time.AfterFunc(d, func() {
		t.host.mu.Lock()
		defer t.host.mu.Unlock()
		t.exitLocked(exit)
	})
}

// exitLocked terminates the task. It returns false if the task had already exited.
func (t *task) exitLocked(exit drivers.Exit) bool {
	if t.exit != nil {
		return false
	}
	if t.timer != nil {
		t.timer.Stop()
	}
	exit.At = time.Now()
	t.exit = &exit
	close(t.exited)
	return true
}

// signalLocked simulates a process's reaction to a signal.
func (t *task) signalLocked(sig syscall.Signal) {
	if t.exit != nil {
		return
	}
	t.signals = append(t.signals, sig)
	switch {
	case sig == syscall.SIGKILL:
		t.exitLocked(drivers.Exit{Signal: int(sig)})
	case t.config.GetIgnoreSignal() || sig == syscall.SIGHUP || sig == syscall.SIGCHLD || sig == syscall.SIGWINCH:
	case t.config.GetStopDelay().AsDuration() > 0:
		if t.timer != nil {
			t.timer.Stop()
		}
		t.exitAfter(t.config.GetStopDelay().AsDuration(), drivers.Exit{Signal: int(sig)})
	default:
		t.exitLocked(drivers.Exit{Signal: int(sig)})
	}
}
