package daemon

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stopped counts the tasks that ShutDownHost has stopped.
type Stopped struct{ VMs, Containers, Others int }

// ShutDownHost stops the tasks of a stopped agent and releases their volumes. It logs to w, and
// returns nil if it could not begin.
func ShutDownHost(ctx context.Context, cfg *config.Config, w io.Writer) (*Stopped, error) {
	dir, err := filepath.Abs(cfg.DataDir)
	if err != nil {
		return nil, problem.New(problem.Invalid, "data_dir", "%w", err)
	}
	unlock, err := LockFile(filepath.Join(dir, "agent.lock"), "agent")
	if problem.Is(err, problem.Conflict) {
		return nil, problem.New(problem.Conflict, cfg.DataDir, "the agent is running and would restart the VMs and other tasks").
			WithRemedy("stop the agent first, or move the tasks away with: berth node drain")
	} else if err != nil {
		return nil, err
	}
	defer unlock()
	d := &daemon{cfg: cfg, log: slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	defer d.close()
	// Tasks may have been started with other drivers than are configured now. VMs need none.
	all, driverErr := d.loadPlugins()
	for _, name := range []string{"container", "exec", "mock"} {
		driver, err := builtin[name](d)
		if driverErr = errors.Join(driverErr, err); err == nil {
			all = slices.Insert(all, 0, driver) // a plugin of the same name comes later, and replaces it
		}
	}
	defer d.startPlugins(ctx)()

	var vms, containers atomic.Int64
	timeout := cmp.Or(cfg.Agent.Qemu.ShutdownTimeout, berthv1.DefaultVMShutdownTimeout)
	others, err := agent.ShutDownHost(ctx, agent.ShutdownConfig{
		DataDir: dir, Storage: cfg.Agent.Storage, Drivers: all, Logger: d.log,
		Stop: func(ctx context.Context, alloc, stateDir string) (bool, error) {
			v, vmErr := qemu.ShutDownGuests(ctx, []string{stateDir}, timeout)
			c, containerErr := container.ShutDown(ctx, map[string]string{stateDir: alloc})
			vms.Add(int64(v))
			containers.Add(int64(c))
			err := errors.Join(vmErr, containerErr)
			return v+c > 0 || err != nil, err
		},
	})
	if err = errors.Join(driverErr, err); err != nil {
		err = problem.New(problem.Unavailable, "", "%w", err)
	}
	return &Stopped{VMs: int(vms.Load()), Containers: int(containers.Load()), Others: others}, err
}
