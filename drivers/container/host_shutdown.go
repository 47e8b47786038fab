package container

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
)

// shutdownTimeout applies to a container whose record has no kill timeout.
const shutdownTimeout = 30 * time.Second

// ShutDown stops the containers in the given state directories concurrently, and returns how many
// exited within their kill timeouts. stateDirs maps each directory to the ID of its allocation. No
// Driver may be using the directories. ShutDown does not need containerd.
//
// It records no exit. After the next boot the tasks count as interrupted by a host reboot, so a
// batch task is not mistaken for complete.
func ShutDown(ctx context.Context, stateDirs map[string]string) (clean int, err error) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for dir, alloc := range stateDirs {
		var r record
		path := filepath.Join(dir, recordFile)
		data, _ := os.ReadFile(path)
		// The main process of a sandboxed container is not on the host.
		if json.Unmarshal(data, &r) != nil || r.Exit != nil || r.Sandboxed || !r.running(alloc) {
			continue
		}
		wg.Go(func() {
			failure := errors.Join(os.Remove(path), r.shutDown(ctx, alloc))
			mu.Lock()
			defer mu.Unlock()
			if failure != nil {
				err = errors.Join(err, fmt.Errorf("container in %s: %w", dir, failure))
			} else {
				clean++
			}
		})
	}
	wg.Wait()
	return clean, err
}

// running reports whether the recorded PID is still a live process in the allocation's cgroup.
func (r *record) running(alloc string) bool {
	groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", r.PID))
	return strings.Contains(string(groups), "/"+alloc)
}

func (r *record) shutDown(ctx context.Context, alloc string) error {
	sig, err := drivers.ParseSignal(r.KillSignal)
	if r.KillSignal == "" || err != nil {
		sig = r.StopSignal
	}
	timeout := cmp.Or(r.KillTimeout, shutdownTimeout)
	_ = syscall.Kill(r.PID, sig) // it may have exited
	if !delay.PollEvery(ctx, 20*time.Millisecond, timeout, func() bool { return !r.running(alloc) }) {
		_ = syscall.Kill(r.PID, syscall.SIGKILL)
		return fmt.Errorf("killed, because it did not exit within its kill_timeout of %s", timeout)
	}
	return nil
}
