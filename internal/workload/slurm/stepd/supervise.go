//go:build linux

package stepd

import (
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// StepPrefix and a number name the file in RunDir that holds the process ID of a running srun.
const StepPrefix = "step."

const (
	scriptPID = RunDir + "/script"
	// attachFIFO carries the wait status of an attached command to the task's first process.
	attachFIFO = RunDir + "/attach"
	// attachTimeout is how long a task waits for srun, which may have been killed.
	attachTimeout = 2 * time.Minute
	// linger lets the exec session report its exit before the task's ends it.
	linger = 100 * time.Millisecond

	setChildSubreaper = 36 // PR_SET_CHILD_SUBREAPER
	failedStatus      = syscall.WaitStatus(1 << 8)
	// notExecuted is Slurm's status of srun with a command that cannot be executed.
	notExecuted = syscall.WaitStatus(2 << 8)
)

// launch runs the job's command, and returns the exit code of this process.
func launch(attach bool) int {
	data, err := os.ReadFile(Dir + "/" + LaunchFile)
	if err == nil {
		err = os.MkdirAll(RunDir, 0o700)
	}
	if err != nil {
		return fail(err.Error())
	}
	l := Decode(data)
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGXCPU, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	if !l.Attached {
		return exitLike(l.supervise(signals))
	}
	_ = syscall.Mkfifo(attachFIFO, 0o600) // the other process may have created it
	if !attach {
		go l.route(signals, new(atomic.Bool))
		return exitLike(awaitAttached())
	}
	fifo, err := os.OpenFile(attachFIFO, os.O_WRONLY, 0)
	if err != nil {
		return fail(err.Error())
	}
	status := notExecuted
	if pid := l.start(); pid != 0 { // the terminal sends its signals to the command too, so they are not routed
		record(scriptPID, pid)
		record(RunDir+"/"+StepPrefix+"attached", pid)
		status = l.checkMemory(reap(pid, new(atomic.Bool)))
	}
	_, _ = fifo.WriteString(strconv.Itoa(int(status)))
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

func (l *Launch) supervise(signals <-chan os.Signal) syscall.WaitStatus {
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, setChildSubreaper, 1, 0)
	pid := l.start()
	if pid == 0 {
		return failedStatus
	}
	record(scriptPID, pid)
	stopping := new(atomic.Bool)
	go l.route(signals, stopping)
	return l.checkMemory(reap(pid, stopping))
}

// route passes signals on. SIGTERM reaches the script's children too, and sets stopping.
func (l *Launch) route(signals <-chan os.Signal, stopping *atomic.Bool) {
	for s := range signals {
		switch s {
		case syscall.SIGXCPU:
			send(l.SignalTarget, l.Signal)
		case syscall.SIGTERM:
			if !stopping.Swap(true) {
				l.reportCancelled(time.Now())
			}
			if !send(ToAll, syscall.SIGTERM) && l.Attached {
				os.Exit(1) // srun has not attached
			}
		default:
			send(ToScript, s.(syscall.Signal))
		}
	}
}

// reap returns the status of a child. While the job is being stopped, it first waits for all other
// processes, which may be saving their work.
func reap(pid int, stopping *atomic.Bool) (result syscall.WaitStatus) {
	for {
		var status syscall.WaitStatus
		exited, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return result
		case exited == pid:
			if result = status; !stopping.Load() {
				return result
			}
		}
	}
}

// awaitAttached returns the status of the command that srun runs in the task.
func awaitAttached() syscall.WaitStatus {
	timeout := time.AfterFunc(attachTimeout, func() { os.Exit(fail("srun did not attach to the job")) })
	fifo, err := os.Open(attachFIFO)
	if timeout.Stop(); err != nil {
		fail(err.Error())
		return failedStatus
	}
	buf := make([]byte, 16)
	n, _ := fifo.Read(buf)
	status, err := strconv.Atoi(string(buf[:n]))
	if err != nil {
		fail("the connection to srun was lost")
		return failedStatus
	}
	time.Sleep(linger)
	return syscall.WaitStatus(status)
}

// exitLike returns the exit code for a child's status. If a signal killed the child, it kills this
// process in the same way where it can.
func exitLike(status syscall.WaitStatus) int {
	if !status.Signaled() {
		return status.ExitStatus()
	}
	switch s := status.Signal(); s {
	case syscall.SIGKILL, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP:
		if signal.Reset(s); os.Getpid() != 1 && syscall.Kill(os.Getpid(), s) == nil {
			time.Sleep(time.Second)
		}
	}
	return 128 + int(status.Signal())
}

func record(file string, pid int) {
	if err := os.WriteFile(file, []byte(strconv.Itoa(pid)), 0o600); err != nil {
		fail("the job cannot receive signals: " + err.Error())
	}
}

// send signals a target, and reports whether it exists. Each srun forwards the signal to its tasks.
func send(target string, s syscall.Signal) (found bool) {
	files := []string{scriptPID}
	if target == ToSteps {
		entries, _ := os.ReadDir(RunDir)
		files = nil
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), StepPrefix) {
				files = append(files, RunDir+"/"+e.Name())
			}
		}
	}
	for _, file := range files {
		data, _ := os.ReadFile(file)
		if pid, _ := strconv.Atoi(string(data)); pid > 1 {
			found = target == ToAll && syscall.Kill(-pid, s) == nil || syscall.Kill(pid, s) == nil || found
		}
	}
	return found
}
