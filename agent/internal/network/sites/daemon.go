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
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/lib/daemon"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/hostproc"
)

const (
	// stopTimeout is how long a daemon has to exit before it is killed, and startTimeout how long a new one
	// has to respond.
	stopTimeout, startTimeout = 5 * time.Second, 10 * time.Second
	startPoll                 = 100 * time.Millisecond
	// A daemon that has not responded for hungAfter is restarted.
	hungAfter = time.Minute
)

// command describes an appliance's process.
type command struct {
	program   string
	args, env []string
	// revision is any text. The daemon is restarted when it changes.
	revision string
}

// process is what the agent remembers about an appliance's daemon. The file "process" identifies the
// daemon to the next agent.
type process struct {
	supervisor       daemon.Supervisor
	started, failing time.Time
	// logRead is the length of the log that newLogLines has returned.
	logRead int64
}

// running returns the daemon's PID, or 0 if it has exited, and the digest of its description.
func (a *appliance) running() (pid int, described string) {
	var started string
	record, _ := os.ReadFile(a.file("process"))
	if _, err := fmt.Sscan(string(record), &pid, &started, &described); err != nil || hostproc.StartTime(pid) != started {
		return 0, described
	}
	return pid, described
}

func (a *appliance) openLog() (*os.File, error) {
	return os.OpenFile(a.log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
}

// ensure starts or restarts the daemon if necessary, and reports whether it did.
func (a *appliance) ensure(ctx context.Context, d command) (started bool, err error) {
	path := ovn.Path(d.program)
	info, err := os.Stat(path)
	if err != nil {
		return false, fmt.Errorf("%s is not installed", d.program)
	}
	wanted := digest(d.args, d.env, d.revision, fmt.Sprint(info.ModTime().Unix())) // an upgrade restarts it
	state := daemon.Absent
	switch pid, described := a.running(); {
	case pid != 0 && described == wanted:
		state = daemon.Running
	case described == wanted:
		state = daemon.Exited
	case described != "":
		state = daemon.Outdated
	}
	err = a.supervisor.Ensure(ctx, daemon.Daemon{Name: d.program, LogFile: a.log, State: state, Stop: a.stop, Start: func(context.Context) error {
		started = true
		return a.start(exec.Command(path, d.args...), d.env, wanted)
	}})
	return started && err == nil, err
}

// start starts the daemon in the appliance's namespace, and records it with the digest of its description.
func (a *appliance) start(cmd *exec.Cmd, env []string, described string) error {
	log, err := a.openLog()
	if err != nil {
		return err
	}
	defer log.Close()
	a.logRead, _ = log.Seek(0, io.SeekEnd)
	cmd.Env = append([]string{"LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH")}, env...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "/", log, log
	if err := a.ns.Do(func() error { _, err := daemon.Spawn(cmd); return err }); err != nil {
		return fmt.Errorf("starting %s: %w", cmd.Path, err)
	}
	a.started, a.failing = time.Now(), time.Time{}
	record := fmt.Sprintln(cmd.Process.Pid, cmp.Or(hostproc.StartTime(cmd.Process.Pid), "exited"), described)
	if err := os.WriteFile(a.file("process"), []byte(record), 0o600); err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	return nil
}

// stop terminates the daemon, if it is running.
func (a *appliance) stop() error {
	if err := daemon.Stop(context.Background(), stopTimeout, func() (int, bool) { pid, _ := a.running(); return pid, pid != 0 }); err != nil {
		return err
	}
	return os.RemoveAll(a.file("process"))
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
			delay.Sleep(ctx, startPoll)
			continue
		case a.failing.IsZero():
			a.failing = time.Now()
		case time.Since(a.failing) > hungAfter:
			a.signal(unix.SIGKILL)
		}
		return fmt.Errorf("%s does not respond: %w", program, err)
	}
}

// newLogLines returns the complete lines that the daemon has logged since the last call.
func (a *appliance) newLogLines() []string {
	f, err := os.Open(a.log)
	if err != nil {
		return nil
	}
	defer f.Close()
	if size, _ := f.Seek(0, io.SeekEnd); size < a.logRead {
		a.logRead = 0
	}
	data, _ := io.ReadAll(io.NewSectionReader(f, a.logRead, daemon.MaxLogBytes))
	data = data[:bytes.LastIndexByte(data, '\n')+1]
	a.logRead += int64(len(data))
	return strings.Split(string(data), "\n")
}
