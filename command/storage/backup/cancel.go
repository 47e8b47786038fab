package backup

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func cancelCommand(a *cli.App) *cobra.Command {
	var force bool
	cmd := a.Remote("cancel SOURCE", "Cancel the restore of a volume or a VM",
		"SOURCE is volume/NAME, or a VM's name or allocation. "+storage.CancelHelp+" Cancelling the restore of a new volume or VM deletes it.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if name, isVolume := strings.CutPrefix(args[0], storage.VolumePrefix); isVolume {
				v, err := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: name})
				if err != nil {
					return err
				}
				return storage.CancelRestore(ctx, a, c, "volume "+name, v.GetNamespace(), v.GetState().GetRestore(), force)
			}
			if named, err := vm.GetVM(ctx, c, args[0]); err == nil {
				return vm.CancelRestore(ctx, a, c, named, force)
			} else if !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Denied) {
				return err
			}
			alloc, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: args[0]})
			if err != nil {
				return err
			}
			return storage.CancelRestore(ctx, a, c, alloc.Name(), alloc.GetNamespace(), alloc.GetRestore(), force)
		})
	return storage.WithCancelFlags(a, cmd, &force)
}
