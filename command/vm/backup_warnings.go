package vm

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// restoreWarnings names the disks that an in-place restore overwrites instead of recycling. A
// restore does not need permission to read the job, so a failed lookup yields a general warning.
func restoreWarnings(ctx context.Context, c *client.Client, ref *berthv1.BackupRef) []string {
	alloc, job, err := storage.AllocAndJob(ctx, c, ref.GetAllocId())
	if err != nil {
		return []string{"a restore permanently overwrites volumes, ephemeral disks and disks on shared storage"}
	}
	const effect = "a restore overwrites it and keeps no copy in the recycle bin"
	var warnings []string
	backup, _ := findBackup(ctx, c, ref) // the restore reports a missing backup
	for _, d := range job.GroupNamed(alloc.GetGroup()).PersistentDisks() {
		switch {
		case ref.GetTask() != "" && d.Task != ref.GetTask():
		case backup.GetDriver() != "" && !hasDisk(backup, d.Name):
			warnings = append(warnings, fmt.Sprintf("disk %q is not in the backup, and keeps its content", d.Name))
		case d.Storage != "":
			warnings = append(warnings, fmt.Sprintf("disk %q is on shared storage %q: %s", d.Name, d.Storage, effect))
		case !job.KeepsDisks(alloc.GetGroup()):
			warnings = append(warnings, fmt.Sprintf("disk %q is ephemeral: %s", d.Name, effect))
		}
	}
	for _, t := range job.GroupNamed(alloc.GetGroup()).GetTasks() {
		for _, d := range t.VolumeDisks() {
			switch {
			case ref.GetTask() != "" && t.GetName() != ref.GetTask(), storage.IsReadOnlyClaim(job.GroupNamed(alloc.GetGroup()), d.Volume):
			case backup.GetDriver() != "" && !hasDisk(backup, d.Name):
				warnings = append(warnings, fmt.Sprintf("disk %q is not in the backup, and keeps its content", d.Name))
			case slices.Contains(backup.GetOmittedDisks(), d.Name):
				warnings = append(warnings, fmt.Sprintf("disk %q keeps its content: its volume is not the one in the backup, or another workload uses it", d.Name))
			default:
				warnings = append(warnings, fmt.Sprintf("disk %q is volume %s: %s", d.Name, cmp.Or(backup.VolumeDisk(d.Name).GetVolume(), d.Volume), effect))
			}
		}
	}
	return append(warnings, skippedDisks(backup, job.GroupNamed(alloc.GetGroup()), ref.GetTask())...)
}

// skippedDisks warns about the disks of a backup, which may be nil, that the VM no longer has. task may be empty.
func skippedDisks(backup *berthv1.Backup, g *berthv1.Group, task string) (warnings []string) {
	present := g.DiskNames(task)
	for _, t := range g.GetTasks() {
		for _, d := range t.VolumeDisks() {
			if task == "" || t.GetName() == task {
				present = append(present, d.Name)
			}
		}
	}
	for _, d := range backup.GetDisks() {
		if d.GetSettings() != nil && !slices.Contains(present, d.GetName()) {
			warnings = append(warnings, fmt.Sprintf("disk %q of the backup is not restored, because the VM no longer has it; to get its data, restore the backup as a new VM", d.GetName()))
		}
	}
	return warnings
}
