package cluster

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) joinTokenCreate() *cobra.Command {
	var ttl time.Duration
	req := &berthv1.CreateJoinTokenRequest{}
	cmd := a.ClusterLeaf("create", "Create a join token",
		"Prints the token for `berth cluster join`. Any number of hosts can use the token until it expires. A server token grants full control of the cluster.",
		func(ctx context.Context, c berthv1.ClusterServiceClient, _ []string) error {
			req.Ttl = durationpb.New(ttl)
			r, err := c.CreateJoinToken(ctx, req)
			if err != nil {
				return err
			}
			return a.Show(r, func() error {
				a.Note("Run `berth cluster join TOKEN` on the %s before %s, with this token:", r.GetToken().GetRole(), formatExpiry(r.GetToken().GetExpireTime()))
				a.Printf("%s\n", r.GetSecret())
				return nil
			})
		})
	cmd.Flags().StringVar(&req.Role, "role", "agent", "`role` of the joining host: agent or server")
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "`duration` until the token expires (default 24h for agents, 1h for servers)")
	cmd.Flags().StringVar(&req.Node, "node", "", "create a single-use token for a `node` whose certificate is expired, revoked or lost")
	return a.WithOutput(cmd)
}

func (a *app) joinTokenList() *cobra.Command {
	cmd := a.ClusterLeaf("list", "List join tokens", "", func(ctx context.Context, c berthv1.ClusterServiceClient, _ []string) error {
		r, err := c.ListJoinTokens(ctx, &berthv1.ListJoinTokensRequest{})
		if err != nil {
			return err
		}
		return cli.ShowList(a.App, r.GetTokens(), func() error {
			t := ui.NewTable(ui.Column{Title: "ID"}, ui.Column{Title: "ROLE"}, ui.Column{Title: "EXPIRES"}, ui.Column{Title: "NODE"})
			for _, token := range r.GetTokens() {
				t.Add(token.GetId(), token.GetRole(), formatExpiry(token.GetExpireTime()), ui.ShortID(token.GetNodeId()))
			}
			return a.Table(t)
		})
	})
	return a.WithOutput(cmd)
}

func (a *app) joinTokenDelete() *cobra.Command {
	return a.ClusterLeaf("delete ID", "Delete a join token", "Hosts that have joined with the token are not affected.",
		func(ctx context.Context, c berthv1.ClusterServiceClient, args []string) error {
			if _, err := c.DeleteJoinToken(ctx, &berthv1.DeleteJoinTokenRequest{Id: args[0]}); err != nil {
				return err
			}
			a.Printf("Deleted join token %s.\n", args[0])
			return nil
		})
}
