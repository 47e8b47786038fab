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

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/daemon"
	"github.com/berthd/berth/internal/lib/delay"
)

// stopTimeout is how long a daemon has to exit before it is killed.
const stopTimeout = 5 * time.Second

// Restarts is the metric of unplanned restarts.
var Restarts = prometheus.NewCounterVec(prometheus.CounterOpts{
	Name: "berth_ovn_daemon_restarts_total", Help: "Restarts of an OVN or Open vSwitch daemon that had exited or hung.",
}, []string{"daemon"})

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
	f, err := os.OpenFile(d.file(".pid"), os.O_RDONLY|unix.O_NONBLOCK, 0) // the flag saves four system calls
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

// userID returns the ID of the user that the daemon runs as, or -1 if it is not running.
func (d Daemon) userID() int {
	uid := -1
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.PID()))
	_, ids, _ := strings.Cut(string(status), "\nUid:")
	_, _ = fmt.Sscan(ids, &uid)
	return uid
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
	if _, err := run(ctx, nil, directories(cmp.Or(d.SwitchDir, d.Dir), d.Dir), d.Program, args...); err != nil {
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

// Ensure has s keep the daemon running as described. Call it at short intervals.
func (d Daemon) Ensure(ctx context.Context, s *daemon.Supervisor) error {
	record, _ := os.ReadFile(d.file(".args"))
	state := daemon.Absent
	switch pid := d.PID(); {
	case pid != 0 && string(record) == d.identity(pid):
		state = daemon.Running
	case pid != 0:
		state = daemon.Outdated
	case len(record) > 0:
		state = daemon.Exited
	}
	return s.Ensure(ctx, daemon.Daemon{
		Name: d.Name, LogFile: d.LogFile(), State: state, Start: d.Start, Stop: d.Stop, OnFailure: Restarts.WithLabelValues(d.Name).Inc,
		Probe: func(ctx context.Context) error { _, err := d.Control(ctx, "version"); return err },
	})
}

// Stop terminates the daemon, if it is running. The daemon leaves the datapath as it is.
func (d Daemon) Stop() error {
	if err := daemon.Stop(context.Background(), stopTimeout, d.find); err != nil {
		return fmt.Errorf("stopping %s (PID %d): %w", d.Name, d.PID(), err)
	}
	_ = os.Remove(d.file(".args"))
	return nil
}

// Exit is like Stop, but first asks the daemon to clean up, with the arguments of its command "exit".
func (d Daemon) Exit(ctx context.Context, args ...string) error {
	if _, err := d.Control(ctx, "exit", args...); err == nil {
		delay.Poll(ctx, stopTimeout, func() bool { _, alive := d.find(); return !alive })
	}
	return d.Stop()
}

// find returns the PID, and reports whether the process is alive. A daemon removes its PID file before it
// releases its ports and databases, so the record of its start is read too.
func (d Daemon) find() (pid int, alive bool) {
	var recorded int
	if record, err := os.ReadFile(d.file(".args")); err == nil {
		_, _ = fmt.Sscan(string(record), &recorded)
	}
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", recorded))
	pid = d.PID()
	return pid, pid != 0 || strings.Contains(string(command), d.file(".pid"))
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
