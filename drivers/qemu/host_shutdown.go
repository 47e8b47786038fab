package qemu

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qga"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// ShutDownGuests shuts down the VMs in the given task state directories concurrently, and
// returns how many shut down cleanly. Directories without a running VM are ignored. No Driver
// may be using the directories.
//
// It records no exit. After the next boot the tasks count as interrupted by a host reboot, so a
// batch VM is not mistaken for complete.
func ShutDownGuests(ctx context.Context, stateDirs []string, timeout time.Duration) (int, error) {
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		clean int
		errs  []error
	)
	for _, path := range stateDirs {
		dir := stateDir(path)
		if !exists(dir.path(machine.QMPSocket)) || !dir.alive() {
			continue
		}
		wg.Go(func() {
			err := dir.shutDownGuest(ctx, timeout)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, fmt.Errorf("VM in %s: %w", path, err))
			} else {
				clean++
			}
		})
	}
	wg.Wait()
	if len(errs) > 0 {
		return clean, problem.New(problem.Unavailable, "", "%w", errors.Join(errs...))
	}
	return clean, nil
}

// shutDownGuest waits for the guest to power off, then quits QEMU, which flushes its disks.
func (s stateDir) shutDownGuest(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout+qmpTimeout)
	defer cancel()
	mon, err := qmp.Dial(ctx, string(s), machine.QMPSocket)
	if err != nil {
		return err
	}
	defer mon.Close()
	err = s.powerDown(ctx, mon, timeout)
	_ = mon.Quit(ctx) // QEMU may exit before it replies
	return errors.Join(err, query.Until(ctx, 100*time.Millisecond, func() (bool, error) { return !s.alive(), nil }))
}

func (s stateDir) powerDown(ctx context.Context, mon *qmp.Monitor, timeout time.Duration) error {
	// A VM that is stopped for a migration may already be running on another host.
	if r, err := s.record(); err == nil && r != nil && r.Phase == phaseRunning {
		if err := continueFrom(ctx, mon, "paused"); err != nil {
			return err
		}
	}
	shutdownCtx, cancel := context.WithTimeout(ctx, timeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		delay.Sleep(shutdownCtx, min(agentShutdownDelay, timeout/3))
		if a, err := qga.Dial(shutdownCtx, string(s), machine.AgentSocket); err == nil {
			defer a.Close()
			_, _ = a.Thaw(shutdownCtx)
			_ = a.Shutdown(shutdownCtx)
		}
	})
	for {
		switch status, err := mon.Status(ctx); {
		case err != nil || status == "shutdown":
			return err
		case status != "running":
			return fmt.Errorf("powered off, because a guest in state %q cannot shut down", status)
		case shutdownCtx.Err() != nil:
			return fmt.Errorf("powered off, because the guest did not shut down within %s (agent.qemu.shutdown_timeout)", timeout)
		}
		_ = mon.Powerdown(ctx) // the next Status reports a broken connection
		delay.Sleep(shutdownCtx, powerButtonInterval)
	}
}
