package operator

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const confirmHint = "Revoke or reset those that you withdrew after the snapshot, and enable the others with:\n  berth operator snapshot confirm node token user\n"

// PrintUnconfirmed lists the credentials that a restore has disabled, and says how to enable them.
func PrintUnconfirmed(a *cli.App, credentials []*berthv1.UnconfirmedCredential) error {
	if len(credentials) == 0 {
		return nil
	}
	a.Printf("\nThese credentials are disabled, because they may have been revoked after the snapshot:\n")
	t := ui.NewTable(ui.Column{Title: "KIND"}, ui.Column{Title: "NAME", Shrink: 8}, ui.Column{Title: "ID"}, ui.Column{Title: "ROLES", Shrink: 8}, ui.Column{Title: "CREATED", Drop: 1})
	for _, c := range credentials {
		t.Add(c.GetKind(), c.GetName(), c.GetId(), strings.Join(c.GetPolicies(), ","), c.GetCreateTime().AsTime().Local().Format("2006-01-02 15:04"))
	}
	if err := a.Table(t); err != nil {
		return err
	}
	a.Printf("\n%s", confirmHint)
	return nil
}

func (a *app) snapshotCredentials() *cobra.Command {
	return a.WithOutput(a.Remote("credentials", "List the credentials that a restore has disabled until they are confirmed", "",
		func(ctx context.Context, c *client.Client, _ []string) error {
			list, err := c.Auth.ListUnconfirmedCredentials(ctx, &berthv1.ListUnconfirmedCredentialsRequest{})
			if err != nil {
				return err
			}
			return a.Show(list, func() error {
				if len(list.GetCredentials()) == 0 {
					a.Printf("No credential is waiting for confirmation.\n")
				}
				return PrintUnconfirmed(a.App, list.GetCredentials())
			})
		}))
}

func (a *app) snapshotConfirm() *cobra.Command {
	return a.WithOutput(a.Remote("confirm CREDENTIAL...", "Enable credentials that a restore has disabled",
		"CREDENTIAL is node, token or user for all of that kind, or KIND/NAME or KIND/ID for one. A user gets back the password that the snapshot has.",
		func(ctx context.Context, c *client.Client, args []string) error {
			confirmed, err := c.Auth.ConfirmCredentials(ctx, &berthv1.ConfirmCredentialsRequest{Credentials: args})
			if err != nil {
				return err
			}
			return a.Show(confirmed, func() error {
				a.Printf("Confirmed %s.\n", ui.Count(len(confirmed.GetCredentials()), "credential"))
				return nil
			})
		}))
}
