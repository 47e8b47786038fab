package container

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/stage"
)

// createdFile is written to the state directory before anything is created for a task. If the file
// is absent, Remove does not need containerd, so a task that failed because containerd is down can
// still be removed and report its failure.
const createdFile = "created"

// sharesPIDsFile is written to the state directory before the task joins a pause container.
const sharesPIDsFile = "shares-pids"

// Remove implements drivers.Driver.
func (d *Driver) Remove(ctx context.Context, t *drivers.Task, h *drivers.Handle) error {
	defer d.lock(t.ID)()
	return d.remove(ctx, t, h != nil || d.daemon.Listening())
}

// remove deletes all resources of a task. If createdFile is missing, it does nothing unless force
// is set.
func (d *Driver) remove(ctx context.Context, t *drivers.Task, force bool) error {
	if _, err := os.Stat(filepath.Join(t.Dirs.State, createdFile)); os.IsNotExist(err) && !force {
		return nil
	}
	c, err := d.open(t)
	if err != nil {
		return err
	}
	ctx, cancel := detach(ctx)
	defer cancel()
	if err := d.removeDebugContainers(ctx, t); err != nil {
		return err
	}
	if err := d.deleteContainer(ctx, c.id); err != nil {
		// A runtime may refuse to kill a container that failed to start. Kill its processes
		// directly so that a retry can succeed.
		killer := c.group.Killer()
		_ = killer.Kill()
		return toProblem("delete the container", err)
	}
	if err := c.group.Remove(); err != nil {
		return toProblem("delete the container's cgroup", err)
	}
	if _, err := os.Stat(filepath.Join(c.dir, sharesPIDsFile)); err == nil {
		if err := d.pauseOf(t, c).leave(ctx); err != nil {
			return toProblem("delete the pause container", err)
		}
	}
	c.logger.drain(ctx)
	c.host.Tidy(loggerGroup)
	d.tasks.Delete(t.ID)
	return toProblem("delete the container's state", c.clearState())
}

// deleteContainer deletes whichever of the task, the stage, the snapshot and the container exist.
func (d *Driver) deleteContainer(ctx context.Context, id string) error {
	client, err := d.daemon.Client(ctx)
	if err != nil {
		return err
	}
	if err := deleteTask(ctx, client.TaskService(), id); err != nil && !isNotFound(err) {
		return err
	}
	if err := stage.Remove(ctx, id); err != nil {
		return err
	}
	container, err := client.ContainerService().Get(ctx, id)
	if err != nil && !isNotFound(err) {
		return err
	}
	snapshotter := client.SnapshotService(cmp.Or(container.Snapshotter, d.images.Snapshotter()))
	if err := snapshotter.Remove(ctx, id); err != nil && !isNotFound(err) && !errdefs.IsInvalidArgument(err) { // unknown snapshotter
		return err
	}
	if lazy := d.cfg.Images.LazySnapshotter; lazy != "" && container.Snapshotter == "" {
		_ = client.SnapshotService(lazy).Remove(ctx, id) // left by a failed start, if it exists
	}
	if err := client.ContainerService().Delete(ctx, id); isNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	collectGarbage(ctx, client.LeasesService())
	return nil
}

// collectGarbage has containerd free the files of deleted snapshots now. Its scheduler ignores a
// deletion that overlaps a collection, which would leave the files until the next change.
func collectGarbage(ctx context.Context, manager leases.Manager) {
	if lease, err := manager.Create(ctx, leases.WithRandomID(), leases.WithExpiration(time.Hour)); err == nil {
		_ = manager.Delete(ctx, lease, leases.SynchronousDelete) // if this fails, the lease expires
	}
}

func deleteTask(ctx context.Context, service tasks.TasksClient, id string) error {
	resp, err := service.Get(ctx, &tasks.GetRequest{ContainerID: id})
	if err != nil && !isNotFound(err) {
		return err
	}
	if err == nil && resp.GetProcess().GetStatus() != tasktypes.Status_STOPPED {
		if _, err := service.Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(syscall.SIGKILL)}); err != nil && !isNotFound(err) {
			return err
		}
		if _, err := service.Wait(ctx, &tasks.WaitRequest{ContainerID: id}); err != nil {
			return err
		}
	}
	// Delete even if the task was not found: containerd may have crashed after it started the shim.
	_, err = service.Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id})
	return err
}
