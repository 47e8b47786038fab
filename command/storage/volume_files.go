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
	cmd := a.Remote("delete-files NAME PATH...", "Delete files and directories in a shared volume",
		"Use it while the volume is read-only because it exceeds its size. Paths start at the volume's root. The files do not go to the recycle bin.",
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
			return a.Report(v, "Volume %s now holds %s of %s.", v.GetName(), ui.MiB(v.GetState().GetUsedMib()), ui.MiB(v.GetSpec().GetSizeMib()))
		})
	cmd.Example = "  berth volume delete-files checkpoints run-1 run-2/step-100.pt"
	return a.WithOutput(a.WithYes(cmd))
}
