package sharedfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
	bound, gate := filepath.Join(dir, boundDir), filepath.Join(dir, gateLink)
	data := filepath.Join(bound, local.Qcow2File)
	if _, err := os.Stat(data); errors.Is(err, fs.ErrNotExist) {
		data = filepath.Join(bound, local.DataFile)
	} else if err != nil {
		return err
	}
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
		signal(bound, s)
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
			signal(bound, state)
		}
		mu.Unlock()
	}
}

func signal(dir string, s unix.Signal) {
	for _, pid := range users(dir) {
		_ = unix.Kill(pid, s)
	}
}

// users returns the QEMU processes that have the content in a volume's directory open. It does not access the
// filesystem, which may hang.
func users(dir string) (pids []int) {
	content := []string{filepath.Join(dir, local.DataFile), filepath.Join(dir, local.Qcow2File)}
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
			if target, _ := os.Readlink("/proc/" + p.Name() + "/fd/" + fd.Name()); slices.Contains(content, strings.TrimSuffix(target, " (deleted)")) {
				pids = append(pids, pid)
				break
			}
		}
	}
	return pids
}
