package storage

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func volumeDeleteFiles(a *cli.App) *cobra.Command {
	cmd := a.Remote("delete-files NAME PATH...", "Delete files and directories in a volume that is too full",
		"Use it while a shared volume is read-only because it exceeds its size, or while a directory or sticky disk has grown past the storage quota. "+
			"Paths start at the volume's root. The files do not go to the recycle bin.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := a.Confirm("Permanently delete %s in volume %s?", strings.Join(args[1:], ", "), args[0]); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, VolumeTimeout)
			defer cancel()
			v, err := c.Volumes.DeleteVolumeFiles(ctx, &berthv1.DeleteVolumeFilesRequest{Name: args[0], Paths: args[1:]})
			if err != nil {
				return err
			}
			if warning := v.GetState().GetSizeWarning(); warning != "" {
				a.Warn([]string{warning})
			}
			limit := ""
			if size := v.GetSpec().GetSizeMib(); size > 0 {
				limit = " of " + ui.MiB(size)
			}
			return a.Report(v, "Volume %s now holds %s%s.", v.GetName(), ui.MiB(v.GetState().GetUsedMib()), limit)
		})
	cmd.Example = "  berth volume delete-files checkpoints run-1 run-2/step-100.pt"
	return a.WithOutput(a.WithYes(cmd))
}
