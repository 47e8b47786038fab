package cluster

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) caStatus() *cobra.Command {
	return cli.Query(a.App, "status", "Show the CA and the progress of its rotation", "", func(ctx context.Context, c *client.Client, _ []string) (*berthv1.CAStatus, error) {
		return c.Cluster.GetCA(ctx, &berthv1.GetCARequest{})
	}, func(ca *berthv1.CAStatus) {
		a.Printf("Fingerprint  %s\nExpires      %s\n", ca.GetFingerprint(), formatExpiry(ca.GetExpireTime()))
		for _, s := range ca.GetRevokedServers() {
			a.Printf("Revoked      server %s (%s)\n", s.GetName(), ui.ShortID(s.GetId()))
		}
		if pending := ca.GetPendingNodes(); len(pending) > 0 {
			a.Printf("Rotation     waiting for %s: %s\n", ui.Count(len(pending), "node"), strings.Join(pending, ", "))
		} else if ca.GetRotating() {
			a.Printf("Rotation     all nodes have renewed; finish with: berth cluster ca rotate -finish\n")
		}
	})
}

func (a *app) caExport() *cobra.Command {
	return a.Remote("export", "Print the CA certificates in PEM format", "", func(ctx context.Context, c *client.Client, _ []string) error {
		ca, err := c.Cluster.GetCA(ctx, &berthv1.GetCARequest{})
		a.Printf("%s", ca.GetPem())
		return err
	})
}

func (a *app) caRotate() *cobra.Command {
	req := &berthv1.RotateCARequest{}
	cmd := a.Remote("rotate", "Replace the CA",
		"Creates a new CA. Servers and connected nodes switch to it within seconds. The previous CA stays trusted until you run the command again with -finish.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			ca, err := c.Cluster.RotateCA(ctx, req)
			switch {
			case err != nil:
			case ca.GetRotating():
				a.Printf("Created CA %.8s. When all nodes have renewed, run: berth cluster ca rotate -finish\n", ca.GetFingerprint())
			default:
				a.Printf("Retired the previous CA. Give API clients the new one: berth cluster ca export\n")
			}
			return err
		})
	cmd.Flags().BoolVar(&req.Finish, "finish", false, "stop trusting the previous CA")
	cmd.Flags().BoolVar(&req.Force, "force", false, "with -finish, proceed even if some nodes or servers have not renewed their certificates, which locks them out")
	return cmd
}
