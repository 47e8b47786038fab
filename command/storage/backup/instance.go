package backup

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// instanceVolume returns the name of the volume that a SOURCE stands for: the sticky disk of an allocation without a VM,
// or for a new backup the disks of a stopped job's VM. Otherwise it returns "", and the command for VMs reports any error.
func instanceVolume(a *cli.App, cmd *cobra.Command, source string) string {
	c, err := a.API()
	if err != nil {
		return ""
	}
	ctx := cmd.Context()
	switch named, err := vm.GetVM(ctx, c, source); {
	case err == nil && cmd.Name() == "create" && named.GetKind() == "job" && named.GetState() == berthv1.VMStopped && named.GetAllocId() == "":
		return onlyVolume(ctx, c, named.GetNamespace(), func(i *berthv1.InstanceVolume) bool {
			return i.GetJob() == named.GetJob() && i.GetGroup() == named.GetGroup() && i.GetIndex() == named.GetIndex()
		})
	case !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Denied):
		return ""
	}
	alloc, job, err := storage.AllocAndJob(ctx, c, source)
	task, _ := cmd.Flags().GetString("task")
	if err != nil || alloc.GetNamespace() != c.Namespace() || !selectsStickyDisk(job.GroupNamed(alloc.GetGroup()), task) {
		return ""
	}
	return onlyVolume(ctx, c, alloc.GetNamespace(), func(i *berthv1.InstanceVolume) bool { return i.GetAllocId() == alloc.GetId() })
}

// selectsStickyDisk reports whether a group has a sticky disk, and the named task, or else every task, has no disks of its own.
func selectsStickyDisk(g *berthv1.Group, task string) bool {
	tasks := g.GetTasks()
	if task != "" {
		tasks = []*berthv1.Task{g.TaskNamed(task)}
	}
	return g.HasStickyFiles() && !slices.ContainsFunc(tasks, func(t *berthv1.Task) bool { return t.GetDriver() != "exec" && t.GetDriver() != "container" })
}

// onlyVolume returns the name of the volume that an instance owns, or "" unless exactly one matches.
func onlyVolume(ctx context.Context, c *client.Client, namespace string, match func(*berthv1.InstanceVolume) bool) string {
	all, err := client.All(ctx, c.Volumes.ListVolumes, &berthv1.ListVolumesRequest{Namespace: namespace}, (*berthv1.ListVolumesResponse).GetVolumes)
	all = slices.DeleteFunc(all, func(v *berthv1.Volume) bool {
		i := v.GetState().GetInstance()
		return i == nil || i.GetReleased() || !match(i)
	})
	if err != nil || len(all) != 1 {
		return ""
	}
	return all[0].GetName()
}
