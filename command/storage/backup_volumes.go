package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/progress"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// RestoreBackupDisk creates a volume from one disk of a VM's backup. cmd has the flags -to and -pool.
func RestoreBackupDisk(ctx context.Context, a *cli.App, c *client.Client, cmd *cobra.Command, ref *berthv1.BackupRef, disk string) error {
	name := cmd.Flag("to").Value.String()
	if name == "" || cmd.Flags().Changed("job") {
		return cli.UsageError(cmd, "with -disk, -pool needs -to, and -job does not apply")
	}
	f := progress.New(a)
	err := f.Follow(c.Backups.RestoreBackupVolumes(ctx, &berthv1.RestoreBackupVolumesRequest{
		Backup: ref, Volumes: map[string]string{disk: name}, Pool: cmd.Flag("pool").Value.String(), Node: ref.GetNode(), Unscheduled: true,
	}))
	if err != nil {
		return err
	}
	return a.Show(f.Backup, func() {
		a.Printf("Restored disk %s of backup %s as volume %s. To read its files, add it to a VM's config:\n", disk, f.Backup.GetId(), name)
		a.Printf("  disk \"recovery\" {\n    volume    = %q\n    read_only = true\n  }\n", name)
	})
}

// RestoreLostVolumes creates the volumes in a backup under their original names, except those that exist.
func RestoreLostVolumes(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.BackupRef, b *berthv1.Backup) error {
	q, g := &berthv1.RestoreBackupVolumesRequest{Backup: ref, Volumes: map[string]string{}}, b.GetJob().GroupNamed(b.GetGroup())
	for _, d := range g.TaskNamed(b.GetTask()).VMVolumes() {
		f := b.VolumeDisk(d.Name)
		if f == nil {
			a.Warn([]string{"volume " + d.Volume + " is not in the backup, and must exist for the VM to start"})
			continue
		}
		if f.GetRestore() == "" { // it is at a destination of a node
			a.Warn([]string{fmt.Sprintf("volume %s must exist for the VM to start; create it from an image of the disk's file in backup %s", f.GetVolume(), b.GetId())})
			continue
		}
		switch v, err := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: f.GetVolume()}); {
		case problem.Is(err, problem.NotFound):
		case err != nil:
			return err
		case v.GetSpec().GetRestore() != f.GetRestore() || v.GetState().GetUsedSinceRestore(): // it is not from an interrupted restore
			a.Warn([]string{"volume " + f.GetVolume() + " exists, and keeps its content; to replace that too, restore the VM in place once it has started"})
			continue
		}
		if d.Name == "" {
			q.StateVolume = f.GetVolume()
		} else {
			q.Volumes[d.Name] = f.GetVolume()
		}
	}
	if len(q.GetVolumes()) == 0 && q.GetStateVolume() == "" {
		return nil
	}
	return progress.New(a).Follow(c.Backups.RestoreBackupVolumes(ctx, q))
}

// FormatBackupScope describes what the backups of a group's VMs include, and names the volumes that they do not.
func FormatBackupScope(g *berthv1.Group) string {
	var mounted []string
	for _, v := range g.GetVolumes() {
		if !slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
			return slices.ContainsFunc(t.VMVolumes(), func(d berthv1.VolumeDisk) bool { return d.Volume == v.GetName() })
		}) {
			mounted = append(mounted, v.GetName())
		}
	}
	if len(mounted) == 0 {
		return "all disks of its VMs"
	}
	return "all disks of its VMs, but not the mounted volumes (" + strings.Join(mounted, ", ") + ")"
}

// IsReadOnlyClaim reports whether a group claims the volume with a label as read-only.
func IsReadOnlyClaim(g *berthv1.Group, label string) bool {
	for _, v := range g.GetVolumes() {
		if v.GetName() == label {
			return v.GetAccess() == berthv1.AccessReadOnly
		}
	}
	return false
}

// DropVolumeImages removes the images of a task's disks in pools. Restored volumes do not need them, and a
// new cluster may not have them.
func DropVolumeImages(t *berthv1.Task) {
	config := t.GetConfig().GetFields()
	disks := cmp.Or(config["disks"], config["disk"]) // a list, or one block
	for _, disk := range append(slices.Clone(disks.GetListValue().GetValues()), disks) {
		if fields := disk.GetStructValue().GetFields(); fields["volume"].GetStringValue() != "" {
			for _, key := range []string{"image", "checksum"} {
				if delete(fields, key); fields["name"].GetStringValue() == "root" {
					delete(config, key)
				}
			}
		}
	}
}

// VolumePrefix marks the source of a backup as a volume.
const VolumePrefix = "volume/"

// PrintVerified names a backup's source, because several volumes or VMs may have had its name.
func PrintVerified(a *cli.App, id, source, sourceID string, created *timestamppb.Timestamp) {
	a.Printf("Verified backup %s. Source: %s (ID %s). Created: %s.\n", id, source, cmp.Or(ui.ShortID(sourceID), "unknown"), ui.Ago(created))
}
