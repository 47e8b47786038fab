package command

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// memberCommands returns the subcommands of `berth server`.
func (a *app) memberCommands() []*cobra.Command {
	return []*cobra.Command{listOf(a.serverMembers(), "List servers (same as members)"), a.serverMembers(), a.serverJoin(), a.serverLeave()}
}

func (a *app) serverMembers() *cobra.Command {
	var o output
	cmd := a.leaf("members", "List the servers in the gossip pool", "", func(ctx context.Context, _ []string) error {
		c, err := a.api()
		if err != nil {
			return err
		}
		r, err := c.Status.GetMembers(ctx, &berthv1.GetMembersRequest{})
		if err != nil {
			return err
		}
		return showList(a, &o, r.GetMembers(), func() error {
			t := ui.NewTable(ui.Column{Title: "NAME", Shrink: 8}, ui.Column{Title: "STATE"}, ui.Column{Title: "ROLE"}, ui.Column{Title: "GRPC", Drop: 1},
				ui.Column{Title: "HTTP", Drop: 4}, ui.Column{Title: "RAFT", Drop: 3}, ui.Column{Title: "GOSSIP", Drop: 5}, ui.Column{Title: "VERSION", Drop: 2}, ui.Column{Title: "REGION", Drop: 6})
			for _, m := range r.GetMembers() {
				role := ui.Cell{Text: "follower"}
				if m.GetLeader() {
					role = ui.Cell{Text: "leader", Style: ui.Bold}
				}
				t.Add(cmp.Or(m.GetName(), ui.ShortID(m.GetId())), ui.Status(m.GetState()), role, m.GetGrpcAddress(), m.GetHttpAddress(), m.GetRaftAddress(), m.GetGossipAddress(), m.GetVersion(), m.GetRegion())
			}
			return a.table(t)
		})
	})
	o.register(cmd)
	return cmd
}

func (a *app) serverJoin() *cobra.Command {
	return a.leaf("join ADDRESS...", "Join the server at -addr to a cluster", "ADDRESS is the gossip address of a server in that cluster, as host:port (default port 7463).",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			r, err := c.Status.JoinServers(ctx, &berthv1.JoinServersRequest{Addresses: args})
			if err != nil {
				return err
			}
			a.printf("Joined %s.\n", ui.Count(r.GetJoined(), "server"))
			return nil
		})
}

func (a *app) serverLeave() *cobra.Command {
	var yes bool
	cmd := a.leaf("leave", "Permanently remove the server at -addr from the cluster", "The server transfers leadership, leaves the Raft configuration and exits. Agents reconnect to the other servers.",
		func(ctx context.Context, _ []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			if err := a.confirm(yes, "Permanently remove this server from the cluster?"); err != nil {
				return err
			}
			if _, err := c.Status.LeaveServer(ctx, &berthv1.LeaveServerRequest{}); err != nil {
				return err
			}
			a.printf("The server has left the cluster.\n")
			return nil
		})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
