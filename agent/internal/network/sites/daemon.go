package sites

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/engine/ovn"
)

const (
	// restartDelay is the least time between two starts of the same daemon.
	restartDelay = 5 * time.Second
	// stopTimeout is how long a daemon has to exit after each signal, and startTimeout how long a new one
	// has to respond.
	stopTimeout, startTimeout = 5 * time.Second, 10 * time.Second
	pollInterval              = 20 * time.Millisecond
	// A daemon that has not responded for hungAfter is restarted.
	hungAfter = time.Minute
	// maxLogBytes is the size at which a log is emptied.
	maxLogBytes = 4 << 20
)

// daemon describes an appliance's process.
type daemon struct {
	program   string
	args, env []string
	// revision is any text. The daemon is restarted when it changes.
	revision string
}

// process is what the agent remembers about an appliance's daemon. The file "process" identifies the
// daemon to the next agent.
type process struct {
	started, failing time.Time
	// logRead is the length of the log that newLogLines has returned.
	logRead int64
}

// startTime returns the start time of a process that has not exited, or "".
func startTime(pid int) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) < 20 || fields[0] == "Z" {
		return ""
	}
	return fields[19]
}

// running returns the daemon's PID, or 0 if it has exited, and the digest of its description.
func (a *appliance) running() (pid int, described string) {
	var started string
	record, _ := os.ReadFile(a.file("process"))
	if _, err := fmt.Sscan(string(record), &pid, &started, &described); err != nil || startTime(pid) != started {
		return 0, described
	}
	return pid, described
}

func (a *appliance) openLog() (*os.File, error) {
	return os.OpenFile(a.log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
}

// ensure starts or restarts the daemon if necessary, and reports whether it did.
func (a *appliance) ensure(d daemon) (started bool, err error) {
	path := ovn.Path(d.program)
	info, err := os.Stat(path)
	if err != nil {
		return false, fmt.Errorf("%s is not installed", d.program)
	}
	wanted := digest(d.args, d.env, d.revision, fmt.Sprint(info.ModTime().Unix())) // an upgrade restarts it
	pid, described := a.running()
	switch {
	case pid != 0 && described == wanted:
		return false, nil
	case described == wanted && time.Since(a.started) < restartDelay:
		return false, fmt.Errorf("%s keeps exiting; see its log in %s on the node", d.program, a.cfg.Dir)
	case described == wanted:
		a.cfg.Log.Warn("restarting a daemon that has exited", "daemon", d.program, "log", a.log)
	}
	if err := a.stop(); err != nil {
		return false, err
	}
	log, err := a.openLog()
	if err != nil {
		return false, err
	}
	defer log.Close()
	a.logRead, _ = log.Seek(0, io.SeekEnd)
	cmd := exec.Command(path, d.args...)
	cmd.Env = append([]string{"LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH")}, d.env...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = "/", log, log, &syscall.SysProcAttr{Setsid: true}
	if err := a.ns.Do(cmd.Start); err != nil {
		return false, fmt.Errorf("starting %s: %w", d.program, err)
	}
	a.started, a.failing = time.Now(), time.Time{}
	record := fmt.Sprintln(cmd.Process.Pid, cmp.Or(startTime(cmd.Process.Pid), "exited"), wanted)
	go cmd.Wait() //nolint:errcheck // it only reaps the process, which may outlive the agent
	if err := os.WriteFile(a.file("process"), []byte(record), 0o600); err != nil {
		return false, errors.Join(err, cmd.Process.Kill())
	}
	return true, nil
}

// stop terminates the daemon, if it is running.
func (a *appliance) stop() error {
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		a.signal(signal)
		for end := time.Now().Add(stopTimeout); time.Now().Before(end); time.Sleep(pollInterval) {
			if pid, _ := a.running(); pid == 0 {
				return os.RemoveAll(a.file("process"))
			}
		}
	}
	return errors.New("the daemon does not exit")
}

func (a *appliance) signal(s unix.Signal) {
	if pid, _ := a.running(); pid != 0 {
		_ = unix.Kill(pid, s) // it may have exited
	}
}

// query calls a function that talks to the daemon. It retries while the daemon is starting, and kills a
// daemon that has not responded for a long time.
func (a *appliance) query(ctx context.Context, program string, call func() error) error {
	for {
		err := call()
		pid, _ := a.running()
		switch {
		case err == nil:
			a.failing = time.Time{}
			return nil
		case pid == 0:
			return fmt.Errorf("%s keeps exiting; see its log in %s on the node", program, a.cfg.Dir)
		case time.Since(a.started) < startTimeout && ctx.Err() == nil:
			time.Sleep(5 * pollInterval)
			continue
		case a.failing.IsZero():
			a.failing = time.Now()
		case time.Since(a.failing) > hungAfter:
			a.signal(unix.SIGKILL)
		}
		return fmt.Errorf("%s does not respond: %w", program, err)
	}
}

// newLogLines returns the complete lines that the daemon has logged since the last call, and limits the
// size of the log.
func (a *appliance) newLogLines() []string {
	f, err := os.Open(a.log)
	if err != nil {
		return nil
	}
	defer f.Close()
	if size, _ := f.Seek(0, io.SeekEnd); size < a.logRead {
		a.logRead = 0
	} else if size > maxLogBytes && os.Truncate(a.log, 0) == nil {
		a.logRead = 0
		return nil
	}
	data, _ := io.ReadAll(io.NewSectionReader(f, a.logRead, maxLogBytes))
	data = data[:bytes.LastIndexByte(data, '\n')+1]
	a.logRead += int64(len(data))
	return strings.Split(string(data), "\n")
}
