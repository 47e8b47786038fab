package ovn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/atomicfile"
)

const (
	// stopTimeout is how long a daemon has to exit after each signal.
	stopTimeout = 5 * time.Second
	stopPoll    = 10 * time.Millisecond
)

// Daemon describes a daemon. Only Dir, Name and Program are needed to find or stop it.
type Daemon struct {
	// Dir holds the daemon's PID file, log and sockets, whose names start with Name.
	Dir, Name, Program string
	Args               []string
	// SwitchDir holds the sockets of Open vSwitch. Default: Dir.
	SwitchDir string
	// Revision is any text. The daemon is restarted when it changes.
	Revision string
	// Prepare is called before each start. It may be nil.
	Prepare func(context.Context) error
}

func (d Daemon) file(extension string) string { return filepath.Join(d.Dir, d.Name+extension) }

// LogFile returns the path of the daemon's log.
func (d Daemon) LogFile() string { return d.file(".log") }

// PID returns the daemon's process ID, or 0 if it is not running.
func (d Daemon) PID() int {
	f, err := os.Open(d.file(".pid"))
	if err != nil {
		return 0
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock) != nil || lock.Type == unix.F_UNLCK {
		return 0
	}
	return max(int(lock.Pid), 0)
}

// Start starts the daemon and waits until it is ready.
func (d Daemon) Start(ctx context.Context) error {
	if d.Prepare != nil {
		if err := d.Prepare(ctx); err != nil {
			return err
		}
	}
	if old, err := os.ReadFile(d.file(".args")); err == nil {
		pid, _, _ := strings.Cut(string(old), "\n")
		_ = os.Remove(d.controlSocket(pid))
	}
	args := append([]string{
		"--detach", "--no-chdir", "--pidfile=" + d.file(".pid"), "--log-file=" + d.LogFile(), "-vsyslog:off", "-vconsole:err",
	}, d.Args...)
	if _, err := run(ctx, directories(cmp.Or(d.SwitchDir, d.Dir), d.Dir), d.Program, args...); err != nil {
		return fmt.Errorf("cannot start %s: %w", d.Name, err)
	}
	return atomicfile.Write(d.file(".args"), []byte(d.identity(d.PID())), 0o600, atomicfile.NoSync)
}

// identity describes a process of the daemon. It changes when the program's package is upgraded.
func (d Daemon) identity(pid int) string {
	var modified int64
	if info, err := os.Stat(Path(d.Program)); err == nil {
		modified = info.ModTime().Unix()
	}
	return fmt.Sprintf("%d\n%d %q %q %q\n", pid, modified, d.SwitchDir, d.Revision, d.Args)
}

// Stop terminates the daemon, if it is running. The daemon leaves the datapath as it is.
func (d Daemon) Stop() error {
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if pid := d.PID(); pid != 0 {
			_ = unix.Kill(pid, signal)
		}
		if d.awaitExit() {
			_ = os.Remove(d.file(".args"))
			return nil
		}
	}
	return fmt.Errorf("%s (PID %d) does not exit", d.Name, d.PID())
}

// Exit is like Stop, but first asks the daemon to clean up, with the arguments of its command "exit".
func (d Daemon) Exit(ctx context.Context, args ...string) error {
	if _, err := d.Control(ctx, "exit", args...); err == nil {
		d.awaitExit()
	}
	return d.Stop()
}

// awaitExit reports whether the process has exited in time. A daemon removes its PID file before it
// releases its ports and databases, so the process ID is read from the record of its start.
func (d Daemon) awaitExit() bool {
	var pid int
	if record, err := os.ReadFile(d.file(".args")); err == nil {
		_, _ = fmt.Sscan(string(record), &pid)
	}
	for end := time.Now().Add(stopTimeout); time.Now().Before(end); time.Sleep(stopPoll) {
		command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if d.PID() == 0 && !strings.Contains(string(command), d.file(".pid")) {
			return true
		}
	}
	return false
}

func (d Daemon) controlSocket(pid any) string {
	return filepath.Join(d.Dir, fmt.Sprint(d.Program, ".", pid, ".ctl"))
}

// ErrNotRunning is returned for a command to a daemon that is not running.
var ErrNotRunning = errors.New("the daemon is not running")

// Control sends a command to the daemon, as ovs-appctl does, and returns the response.
func (d Daemon) Control(ctx context.Context, command string, args ...string) (response string, err error) {
	pid := d.PID()
	if pid == 0 {
		return "", fmt.Errorf("%s: %w", d.Name, ErrNotRunning)
	}
	err = call(ctx, d.controlSocket(pid), command, append([]string{}, args...), &response)
	return strings.TrimSpace(response), err
}
