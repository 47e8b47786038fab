package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Commands that replace or abandon disks name them first. Most of them need no permission to read
// the job, so a failed lookup yields no warning and does not stop the command.

// AllocAndJob returns an allocation and the job version that it runs.
func AllocAndJob(ctx context.Context, c *client.Client, id string) (*berthv1.Alloc, *berthv1.Job, error) {
	alloc, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
	if err != nil {
		return nil, nil, err
	}
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: alloc.GetNamespace(), Job: alloc.GetJob(), Version: alloc.GetJobVersion()})
	return alloc, job, err
}

// WarnAllocDisks names the disks of an allocation's task, or of all its tasks. verb says what the
// command does to them.
func WarnAllocDisks(ctx context.Context, a *cli.App, c *client.Client, id, task, verb string) {
	alloc, job, err := AllocAndJob(ctx, c, id)
	if names := job.GroupNamed(alloc.GetGroup()).DiskNames(task); err == nil && len(names) > 0 {
		a.Warn([]string{fmt.Sprintf("this %s the disks of %s: %s", verb, cli.Named(a, alloc.Name()), strings.Join(names, ", "))})
	}
}

// WarnRevert names the disks that a revert to a snapshot changes, and those that it does not.
func WarnRevert(ctx context.Context, a *cli.App, c *client.Client, id, task, name string, disksOnly bool) {
	r, _ := c.Allocs.ListAllocSnapshots(ctx, &berthv1.ListAllocSnapshotsRequest{AllocId: id, Task: task, DisksOnly: disksOnly})
	var s *berthv1.AllocSnapshot
	if i := slices.IndexFunc(r.GetSnapshots(), func(s *berthv1.AllocSnapshot) bool { return s.GetName() == name }); i >= 0 {
		s = r.GetSnapshots()[i]
	}
	if len(s.GetVolumes()) == 0 {
		WarnAllocDisks(ctx, a, c, id, task, "reverts")
	} else {
		names := slices.Clone(s.GetDisks())
		for _, v := range s.GetVolumes() {
			names = append(names, "volume "+v.GetVolume())
		}
		a.Warn([]string{"this reverts " + strings.Join(names, ", ")})
	}
	a.Warn(s.GetWarnings())
}

// WarnJobDisks names the VM disks that a job keeps.
func WarnJobDisks(a *cli.App, job *berthv1.Job, verb string) {
	for _, g := range job.GetGroups() {
		if names := g.DiskNames(""); job.KeepsDisks(g.GetName()) && g.MetalTask() == nil && len(names) > 0 {
			a.Warn([]string{fmt.Sprintf("this %s the disks of group %s: %s", verb, g.GetName(), strings.Join(names, ", "))})
		}
	}
}

// warnReplacedByEntry names the disks that restoring a recycle bin entry replaces.
func warnReplacedByEntry(ctx context.Context, a *cli.App, c *client.Client, id, to string) {
	bin, _ := c.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{})
	i := slices.IndexFunc(bin.GetDisks(), func(d *berthv1.RetainedDisk) bool { return strings.HasPrefix(d.GetId(), id) })
	if i < 0 || bin.GetDisks()[i].GetDeleteTime() != nil {
		return
	}
	d := bin.GetDisks()[i]
	instance, group := d.Instance(), d.GetGroup()
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: d.GetNamespace(), Job: d.GetJob()})
	if to != "" {
		var alloc *berthv1.Alloc
		if alloc, job, err = AllocAndJob(ctx, c, to); err == nil {
			instance, group = alloc.Name(), alloc.GetGroup()
		}
	}
	names := job.GroupNamed(group).DiskNames("")
	if d.GetDisk() != "" {
		names = []string{d.GetDisk()}
	}
	if err == nil && len(names) > 0 {
		a.Warn([]string{fmt.Sprintf("this replaces the disks of %s: %s", instance, strings.Join(names, ", "))})
	}
}

// WarnOmittedSnapshots points out that an export has only one state of the disks.
func WarnOmittedSnapshots(ctx context.Context, a *cli.App, c *client.Client, req *berthv1.ExportAllocRequest) {
	if req.GetSnapshot() != "" {
		return
	}
	r, _ := c.Allocs.ListAllocSnapshots(ctx, &berthv1.ListAllocSnapshotsRequest{AllocId: req.GetAllocId(), Task: req.GetTask()})
	var names []string
	for _, s := range r.GetSnapshots() {
		names = append(names, s.GetName())
	}
	if len(names) > 0 {
		a.Warn([]string{"the export omits the VM's snapshots (" + strings.Join(names, ", ") + "); export each with -snapshot, or create a backup"})
	}
}

// WarnOmittedVolumes names the volumes of a VM that has disks of its own, for an export that has only those disks.
func WarnOmittedVolumes(ctx context.Context, a *cli.App, c *client.Client, id string) {
	alloc, job, _ := AllocAndJob(ctx, c, id) // the export itself reports a missing allocation
	g := job.GroupNamed(alloc.GetGroup())
	for _, t := range g.GetTasks() {
		for _, d := range t.VolumeDisks() {
			if len(g.DiskNames(t.GetName())) > 0 {
				a.Warn([]string{fmt.Sprintf("the export does not include disk %q, which is volume %s", d.Name, d.Volume)})
			}
		}
	}
}

// OmitsVolumes reports whether an export of a VM with disks of its own has only those.
func OmitsVolumes(ctx context.Context, c *client.Client, req *berthv1.ExportAllocRequest, allDisks bool) bool {
	if !allDisks || req.GetSnapshot() == "" {
		return !allDisks
	}
	r, _ := c.Allocs.ListAllocSnapshots(ctx, &berthv1.ListAllocSnapshotsRequest{AllocId: req.GetAllocId(), Task: req.GetTask()})
	return slices.ContainsFunc(r.GetSnapshots(), func(s *berthv1.AllocSnapshot) bool {
		return s.GetName() == req.GetSnapshot() && len(s.GetVolumes()) == 0
	})
}

// HasVMVolumes reports whether a group's VMs have volumes. Only the servers can clone those.
func HasVMVolumes(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return len(t.VMVolumes()) > 0 })
}
