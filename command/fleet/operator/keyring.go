package operator

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) keyringCommands() *cobra.Command {
	return a.Group("keyring", "Manage the keys for variables and workload identities", "", cli.ListOf(a.keyringStatus(), "List the keys (same as status)"), a.keyringStatus(), a.keyringRotate(),
		a.keyringWrap(), a.keyringUnwrap())
}

func (a *app) keyringStatus() *cobra.Command {
	return cli.Query(a.App, "status", "Show the keys, and whether variables are encrypted", "", func(ctx context.Context, c *client.Client, _ []string) (*berthv1.KeyringStatus, error) {
		return c.Keyring.GetKeyring(ctx, &berthv1.GetKeyringRequest{})
	}, a.printKeyring)
}

func (a *app) keyringRotate() *cobra.Command {
	var revoke bool
	cmd := cli.Query(a.App, "rotate", "Create a new key and re-encrypt all variables",
		"Tasks keep running and receive new identity tokens. Existing snapshots and backups remain usable.",
		func(ctx context.Context, c *client.Client, _ []string) (*berthv1.KeyringStatus, error) {
			return c.Keyring.RotateKeyring(ctx, &berthv1.RotateKeyringRequest{Revoke: revoke})
		}, func(status *berthv1.KeyringStatus) {
			a.Printf("Rotated the keyring. ")
			a.printKeyring(status)
		})
	cmd.Flags().BoolVar(&revoke, "revoke", false, "remove the previous keys from the published key set (JWKS) immediately, which invalidates the identity tokens that they signed")
	return cmd
}

func (a *app) printKeyring(status *berthv1.KeyringStatus) {
	switch plain := int(status.GetUnencryptedVariables()); {
	case !status.GetEncrypted():
		a.Printf("Variables are not encrypted: %s.\n", status.GetReason())
	case plain > 0:
		a.Printf("Encryption is in progress: %s left.\n", ui.Count(plain, "variable"))
	default:
		a.Printf("All variables are encrypted.\n")
	}
	if len(status.GetKeys()) == 0 {
		return
	}
	cli.Table[*berthv1.KeyStatus]{
		Columns: []ui.Column{{Title: "KEY"}, {Title: "STATE"}, {Title: "VARIABLES", Right: true}, {Title: "CREATED", Drop: 2}, {Title: "IN JWKS UNTIL", Drop: 1}},
		Row: func(key *berthv1.KeyStatus) []any {
			state, until := "inactive", "-"
			if key.GetActive() {
				state = "active"
			} else if key.GetVerifyUntil() != nil {
				until = key.GetVerifyUntil().AsTime().Format(time.RFC3339)
			}
			return []any{key.GetId(), state, key.GetVariables(), ui.Ago(key.GetCreateTime()), until}
		},
	}.Print(a.App, status.GetKeys())
	if status.GetKeyService() == nil && len(status.GetKeyFiles()) == 0 {
		return
	}
	a.Printf("\n")
	a.printKeyFiles(status)
}
