package cluster

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) joinTokenCreate() *cobra.Command {
	var ttl time.Duration
	req := &berthv1.CreateJoinTokenRequest{}
	cmd := cli.Query(a.App, "create", "Create a join token",
		"Prints the token for `berth cluster join`. Any number of hosts can use the token until it expires. A server token grants full control of the cluster.",
		func(ctx context.Context, c *client.Client, _ []string) (*berthv1.CreateJoinTokenResponse, error) {
			req.Ttl = durationpb.New(ttl)
			return c.Cluster.CreateJoinToken(ctx, req)
		}, func(r *berthv1.CreateJoinTokenResponse) {
			a.Note("Run `berth cluster join TOKEN` on the %s before %s, with this token:", r.GetToken().GetRole(), formatExpiry(r.GetToken().GetExpireTime()))
			a.Printf("%s\n", r.GetSecret())
		})
	cmd.Flags().StringVar(&req.Role, "role", "agent", "`role` of the joining host: agent or server")
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "`duration` until the token expires (default 24h for agents, 1h for servers)")
	cmd.Flags().StringVar(&req.Node, "node", "", "create a single-use token for a `node` whose certificate is expired, revoked or lost")
	return cmd
}

func (a *app) joinTokenList() *cobra.Command {
	return cli.List(a.App, "list", "List join tokens", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.JoinToken, error) {
		r, err := c.Cluster.ListJoinTokens(ctx, &berthv1.ListJoinTokensRequest{})
		return r.GetTokens(), err
	}, cli.Table[*berthv1.JoinToken]{
		Columns: []ui.Column{{Title: "ID"}, {Title: "ROLE"}, {Title: "EXPIRES"}, {Title: "NODE"}},
		Row: func(token *berthv1.JoinToken) []any {
			return []any{token.GetId(), token.GetRole(), formatExpiry(token.GetExpireTime()), ui.ShortID(token.GetNodeId())}
		},
	}.Printer(a.App))
}

func (a *app) joinTokenDelete() *cobra.Command {
	return cli.Delete(a.App, "delete ID", "Delete a join token", "Hosts that have joined with the token are not affected.", "join token",
		func(ctx context.Context, c *client.Client, name string) error {
			_, err := c.Cluster.DeleteJoinToken(ctx, &berthv1.DeleteJoinTokenRequest{Id: name})
			return err
		})
}
