package sharedfs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage/local"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/reexec"
)

const keeperName = "berth-volume-lease"

// Helper is the keeper. Its arguments are keeperName, the attachment's directory, the node's ID and name, and the term.
var Helper = reexec.Process{
	Match: func(args []string) bool { return len(args) == 6 && args[1] == keeperName },
	Main: func(args []string) int {
		_ = os.WriteFile("/proc/self/comm", []byte("berth-lease"), 0)
		term, err := time.ParseDuration(args[5])
		if err == nil {
			err = keep(args[2], lease.Holder{ID: args[3], Node: args[4], Term: term})
		}
		fmt.Fprintln(os.Stderr, err)
		return 1
	},
}

// keep renews the lease until the process is killed. Unlike a lease guard, it is not the parent of
// the writer, because a VM can have several volumes and attach them while it runs.
func keep(dir string, holder lease.Holder) error {
	l, err := lease.Adopt(filepath.Join(dir, boundDir, writersDir, holder.ID), holder)
	if err != nil {
		return err
	}
	data, gate := filepath.Join(dir, boundDir, local.DataFile), filepath.Join(dir, gateLink)
	var mu sync.Mutex
	var state unix.Signal
	enter := func(s unix.Signal) {
		mu.Lock()
		defer mu.Unlock()
		if state = s; s == unix.SIGCONT {
			_ = os.Symlink(data, gate)
		} else {
			_ = os.Remove(gate)
		}
		signal(data, s)
	}
	enter(unix.SIGCONT)
	go func() {
		err := l.Keep(context.Background(), func(reason error) {
			if reason != nil {
				enter(unix.SIGSTOP)
			} else {
				enter(unix.SIGCONT)
			}
		})
		_ = atomicfile.Write(filepath.Join(dir, lostFile), []byte("the node was fenced: "+err.Error()), 0o600, atomicfile.NoSync)
		enter(unix.SIGKILL)
	}()
	for { // catches a process whose open was in flight
		time.Sleep(holder.Term / 20)
		mu.Lock()
		if state != unix.SIGCONT {
			signal(data, state)
		}
		mu.Unlock()
	}
}

func signal(path string, s unix.Signal) {
	for _, pid := range users(path) {
		_ = unix.Kill(pid, s)
	}
}

// users returns the QEMU processes that have a file open. It does not access the file, which may hang.
func users(path string) (pids []int) {
	processes, _ := os.ReadDir("/proc")
	for _, p := range processes {
		pid, err := strconv.Atoi(p.Name())
		if err != nil {
			continue
		}
		if program, _ := os.Readlink("/proc/" + p.Name() + "/exe"); !strings.HasPrefix(filepath.Base(program), "qemu") {
			continue
		}
		fds, _ := os.ReadDir("/proc/" + p.Name() + "/fd")
		for _, fd := range fds {
			if target, _ := os.Readlink("/proc/" + p.Name() + "/fd/" + fd.Name()); strings.TrimSuffix(target, " (deleted)") == path {
				pids = append(pids, pid)
				break
			}
		}
	}
	return pids
}
