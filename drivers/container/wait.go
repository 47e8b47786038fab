package container

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// loggerCheckInterval is how often Wait checks the log copier and restarts it if it was
	// killed.
	loggerCheckInterval = 2 * time.Second
	// reconnectDelay is the pause before Wait asks containerd again after an error.
	reconnectDelay = 500 * time.Millisecond
)

// Wait implements drivers.Driver. It keeps waiting while containerd is down.
func (d *Driver) Wait(ctx context.Context, id string) (*drivers.Exit, error) {
	c, err := d.lookup(id)
	if err != nil {
		return nil, err
	}
	for c.exit() == nil {
		resp, err := d.waitProcess(ctx, c)
		switch {
		case err == nil:
			exit := exitOf(resp)
			exit.OOMKilled = !exit.OK() && cgroup.OOMKills(c.group.OOMFile()) > 0
			if !exit.OK() && stage.Broken(c.id) {
				exit.Err = "a mount was lost, because its bindfs process exited"
			}
			c.setExit(exit)
		case isNotFound(err):
			c.setExit(&drivers.Exit{At: time.Now(), Err: "exit status unknown: containerd no longer has the container's task"})
		default:
			if delay.Sleep(ctx, reconnectDelay) != nil {
				return nil, ctx.Err()
			}
		}
	}
	c.logger.drain(ctx)
	return new(*c.exit()), nil
}

// waitProcess waits for the main process, and watches its helper processes meanwhile.
func (d *Driver) waitProcess(ctx context.Context, c *task) (resp *tasks.WaitResponse, err error) {
	client, err := d.daemon.Client(ctx)
	if err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		resp, err = client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: c.id})
	}()
	for {
		select {
		case <-done:
			return resp, err
		case <-time.After(loggerCheckInterval):
			if err := c.logger.ensure(); err != nil {
				d.cfg.Log.Warn("cannot restart a container's log copier", "container", c.id, "error", err)
			}
			if stage.Broken(c.id) { // only a restart mounts it again
				_ = d.kill(ctx, c, syscall.SIGKILL) // repeated at the next check
			}
		}
	}
}

// exitOf converts an exit status. containerd reports death by signal N as 128+N, which a program
// can also use as its exit code. Only SIGKILL is reported as a signal.
func exitOf(resp *tasks.WaitResponse) *drivers.Exit {
	exit := &drivers.Exit{Code: int(resp.GetExitStatus()), At: resp.GetExitedAt().AsTime()}
	if exit.Code == 128+int(syscall.SIGKILL) {
		exit.Code, exit.Signal = 0, int(syscall.SIGKILL)
	}
	return exit
}

// Signal implements drivers.Signaler.
func (d *Driver) Signal(ctx context.Context, id, signal string) error {
	c, err := d.lookup(id)
	if err != nil {
		return err
	}
	sig, err := drivers.ParseSignal(signal)
	if err != nil {
		return err
	}
	return d.kill(ctx, c, sig)
}

// Stop implements drivers.Driver. An empty signal selects the image's STOPSIGNAL.
func (d *Driver) Stop(ctx context.Context, id, signal string, timeout time.Duration) error {
	c, err := d.lookup(id)
	if err != nil {
		return err
	}
	sig := c.record.StopSignal
	if signal != "" {
		if sig, err = drivers.ParseSignal(signal); err != nil {
			return err
		}
	}
	if timeout > 0 {
		if err := d.kill(ctx, c, sig); err != nil {
			return err
		}
		grace, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if _, err := d.Wait(grace, id); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
	}
	if err := d.kill(ctx, c, syscall.SIGKILL); err != nil {
		return err
	}
	_, err = d.Wait(ctx, id)
	return err
}

// kill signals the main process. A process that has exited is not an error.
func (d *Driver) kill(ctx context.Context, c *task, sig syscall.Signal) error {
	if c.exit() != nil {
		return nil
	}
	client, err := d.daemon.Client(ctx)
	if err != nil {
		return err
	}
	if _, err := client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: c.id, Signal: uint32(sig)}); !isNotFound(err) {
		return toProblem("signal the container", err)
	}
	return nil
}
