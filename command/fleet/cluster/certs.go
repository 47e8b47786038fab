package cluster

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) certList() *cobra.Command {
	cmd := a.ClusterLeaf("list", "List node certificates", "", func(ctx context.Context, c berthv1.ClusterServiceClient, _ []string) error {
		r, err := c.ListCertificates(ctx, &berthv1.ListCertificatesRequest{})
		if err != nil {
			return err
		}
		return cli.ShowList(a.App, r.GetCertificates(), func() error {
			t := ui.NewTable(ui.Column{Title: "ID"}, ui.Column{Title: "NODE", Shrink: 8}, ui.Column{Title: "STATUS"}, ui.Column{Title: "EXPIRES"}, ui.Column{Title: "CA", Drop: 1})
			for _, cert := range r.GetCertificates() {
				t.Add(ui.ShortID(cert.GetNodeId()), cert.GetNodeName(), ui.Status(certStatus(cert)), formatExpiry(cert.GetExpireTime()), cert.GetCa()[:min(8, len(cert.GetCa()))])
			}
			return a.Table(t)
		})
	})
	return a.WithOutput(cmd)
}

func certStatus(cert *berthv1.NodeCertificate) string {
	switch {
	case cert.GetRevoked():
		return "revoked"
	case cert.GetExpireTime() == nil:
		return "none"
	case cert.GetExpireTime().AsTime().Before(time.Now()):
		return "expired"
	}
	return "valid"
}

func (a *app) certRevoke() *cobra.Command {
	var yes bool
	cmd := a.ClusterLeaf("revoke NODE", "Revoke a node's certificate",
		"Disconnects the node immediately. The node goes down and its allocations are handled as after any node failure.",
		func(ctx context.Context, c berthv1.ClusterServiceClient, args []string) error {
			if err := a.Confirm(yes, "Revoke the certificate of node %s and disconnect it?", args[0]); err != nil {
				return err
			}
			cert, err := c.RevokeCertificate(ctx, &berthv1.RevokeCertificateRequest{Node: args[0]})
			if err != nil {
				return err
			}
			a.Printf("Revoked the certificate of node %s.\n", cert.GetNodeName())
			return nil
		})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
