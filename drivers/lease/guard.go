package lease

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/reexec"
)

// A guard is a process that runs a program under a lease and outlives its starter. It is this
// binary, re-executed with guardName as its first argument.
// The guard is PID 1 of a PID namespace, so the kernel kills the
// program if the guard dies. The program is stopped while the lease cannot be renewed, and killed
// if another holder takes it.
//
// The guard creates two files in its working directory: guardState holds its status, and a write
// to the FIFO guardWakeFIFO makes it check whether the lease has been handed over.

const (
	guardName     = "berth-lease"
	guardWakeFIFO = "lease.bell"
	// guardState has one line: "held", or the reason why the program is stopped.
	guardState = "lease.state"
	held       = "held"
	// firstFile is the program's first inherited descriptor after the standard ones.
	firstFile = 3
)

// Guarded returns the arguments for /proc/self/exe that run a program under the lease on dir. The
// caller must have taken the lease with the same ID, unless pending is set: then the program must
// not touch the directory until the caller has taken it and called Come. files is the number of
// descriptors that the program inherits after the standard ones. The caller must start the guard
// in a new PID namespace.
func Guarded(dir string, holder Holder, pending bool, files int, program string, args []string) []string {
	line := []string{guardName, dir, holder.ID, holder.Node, holder.Term.String(), strconv.FormatBool(pending), strconv.Itoa(files), program}
	return append(line, args...)
}

// Helper is the guard, which is executed with the arguments of Guarded.
var Helper = reexec.Process{
	Match: func(args []string) bool { return len(args) > 8 && args[1] == guardName },
	Main:  func(args []string) int { return guard(args[2:]) },
}

func guard(args []string) int {
	term, err := time.ParseDuration(args[3])
	files, ferr := strconv.Atoi(args[5])
	if err != nil || ferr != nil {
		return fail("invalid guard arguments")
	}
	dir, holder := args[0], Holder{ID: args[1], Node: args[2], Term: term}
	var l *Lease
	var wake *os.File
	if args[4] == "true" {
		wake, err = openWakeFIFO()
	} else {
		l, err = Adopt(dir, holder)
	}
	if err != nil {
		return fail(err.Error())
	}
	fds := make([]uintptr, firstFile+files)
	for i := range fds {
		fds[i] = uintptr(i)
	}
	child, err := syscall.ForkExec(args[6], args[6:], &syscall.ProcAttr{Env: os.Environ(), Files: fds})
	if err != nil {
		return fail("starting " + args[6] + ": " + err.Error())
	}
	// Make the OOM killer choose the program, which is what uses the memory. A child inherits the score.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-900"), 0)
	go func() {
		if l == nil {
			l = awaitHandover(wake, dir, holder)
		}
		watch(l)
	}()
	for {
		var ws syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &ws, 0, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return 1
		case pid == child && ws.Signaled():
			return 128 + int(ws.Signal())
		case pid == child:
			return ws.ExitStatus()
		}
	}
}

func fail(message string) int {
	_, _ = os.Stderr.WriteString("disk lease: " + message + "\n")
	return 1
}

// watch lets the program run only while the lease is valid.
func watch(l *Lease) {
	writeState(held)
	err := l.Keep(context.Background(), func(reason error) {
		if reason != nil {
			_ = syscall.Kill(-1, syscall.SIGSTOP) // every process in the namespace except PID 1
			writeState("cannot renew the lease on the disks: " + reason.Error())
			return
		}
		writeState(held)
		_ = syscall.Kill(-1, syscall.SIGCONT)
	})
	fail(err.Error())
	_ = syscall.Kill(-1, syscall.SIGKILL)
}

func writeState(message string) {
	_ = atomicfile.Write(guardState, []byte(message+"\n"), 0o600, atomicfile.NoSync)
}

// openWakeFIFO creates the FIFO. It is opened read-write, so reads never return EOF.
func openWakeFIFO() (*os.File, error) {
	if err := syscall.Mkfifo(guardWakeFIFO, 0o600); err != nil && !os.IsExist(err) {
		return nil, err
	}
	return os.OpenFile(guardWakeFIFO, os.O_RDWR, 0)
}

// awaitHandover blocks until the lease has been handed over.
func awaitHandover(wake *os.File, dir string, holder Holder) *Lease {
	for {
		if _, err := wake.Read(make([]byte, 1)); err != nil {
			writeState(err.Error())
			time.Sleep(time.Second)
			continue
		}
		l, err := Adopt(dir, holder)
		if err == nil {
			return l
		}
		writeState(err.Error())
	}
}

// Come notifies the guard in a directory that its lease has been taken, and waits until the guard
// renews it.
func Come(ctx context.Context, stateDir string) error {
	_ = os.Remove(stateDir + "/" + guardState)
	wake, err := os.OpenFile(stateDir+"/"+guardWakeFIFO, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err // the guard is gone
	}
	_, err = wake.WriteString("\n")
	if err = errors.Join(err, wake.Close()); err != nil {
		return err
	}
	for {
		if message := readState(stateDir); message == held {
			return nil
		} else if message != "" {
			return errors.New(message)
		}
		if delay.Sleep(ctx, time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// Standing returns why the guard in a directory has stopped its program, or "" if it is running.
func Standing(stateDir string) string {
	if message := readState(stateDir); message != held {
		return message
	}
	return ""
}

func readState(stateDir string) string {
	b, _ := os.ReadFile(stateDir + "/" + guardState)
	return strings.TrimSuffix(string(b), "\n")
}
