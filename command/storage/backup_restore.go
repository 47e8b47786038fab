package storage

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CancelHelp describes the commands that cancel a restore.
const CancelHelp = "While the backup is being verified, cancelling changes nothing. Once disks are being overwritten, it needs -force and leaves them half-written: " +
	"the VM then cannot start until another restore or a revert succeeds."

// RestoreDetails describes a restore, which may be nil, in a status that already shows a reason.
func RestoreDetails(r *berthv1.RestoreStatus, reason string) (details []string) {
	if r.GetSummary() != reason {
		details = append(details, r.GetSummary())
	}
	if r.GetTotal() > 0 {
		details = append(details, bytesize.Format(r.GetDone())+" of "+bytesize.Format(r.GetTotal()))
	}
	if r.GetTime() != nil && r.Unfinished() {
		details = append(details, "started "+ui.Ago(r.GetTime()))
	} else if r.GetTime() != nil {
		details = append(details, "ended "+ui.Ago(r.GetTime()))
	}
	return details
}

// WithCancelFlags adds the flags of a command that cancels a restore.
func WithCancelFlags(a *cli.App, cmd *cobra.Command, force *bool) *cobra.Command {
	cmd.Flags().BoolVar(force, "force", false, "cancel even if that leaves disks half-written")
	a.WithYes(cmd)
	return a.WithOutput(cmd)
}

// CancelRestore cancels r, which may be nil. subject names what is being restored.
func CancelRestore(ctx context.Context, a *cli.App, c *client.Client, subject, namespace string, r *berthv1.RestoreStatus, force bool) error {
	if !r.Unfinished() || len(r.GetVolumes()) == 0 {
		return problem.New(problem.NotFound, "", "%s has no unfinished restore", subject)
	}
	volumes := strings.Join(r.GetVolumes(), ", ")
	if err := a.ConfirmIf(force && r.GetPhase() != berthv1.RestoreStatus_creating, "Cancel the restore of %s, even if that leaves these volumes half-written: %s?", subject, volumes); err != nil {
		return err
	}
	ended, err := c.Backups.CancelRestore(ctx, &berthv1.CancelRestoreRequest{Namespace: namespace, Name: r.GetVolumes()[0], Force: force})
	if err != nil {
		return err
	}
	outcome := "No disk was changed."
	switch ended.GetPhase() {
	case berthv1.RestoreStatus_writing:
		outcome = "These volumes are unusable until another restore or a revert succeeds: " + volumes + "."
	case berthv1.RestoreStatus_creating:
		outcome = "Deleted the new volume " + volumes + "."
	}
	return a.Report(ended, "Cancelled the restore of %s. %s", subject, outcome)
}
