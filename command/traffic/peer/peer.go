// Package peer implements `berth peer`, which connects clusters.
package peer

import (
	"context"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxToken     = 16 << 10
	pollInterval = 100 * time.Millisecond
)

type app struct{ *cli.App }

// Commands returns `berth peer`.
func Commands(core *cli.App) *cobra.Command {
	a := app{core}
	return a.Group("peer", "Connect this cluster to the clusters of other regions",
		"Peers exchange trust bundles, exported services and health, and cannot change each other. Declare peer_gateway and exported_service with `berth apply`.",
		a.token(), a.join(), a.list(), a.Group("service", "Inspect the services of peers", "", a.services()), a.end())
}

func registerNamespaces(cmd *cobra.Command, namespaces *[]string) {
	cmd.Flags().StringSliceVar(namespaces, "share", nil, "`namespaces` that exchange services with the peer, comma-separated (default: all)")
}

func (a app) token() *cobra.Command {
	var ttl time.Duration
	q := &berthv1.CreatePeeringTokenRequest{}
	cmd := a.Remote("token REGION", "Create the one-time token with which a cluster becomes a peer",
		"Prints the token on standard output. It replaces an unused token for that region. The other cluster's servers must reach the peering port (default 7465) of this cluster's servers.",
		func(ctx context.Context, c *client.Client, args []string) error {
			q.Region, q.Ttl = args[0], durationpb.New(ttl)
			r, err := c.Peering.CreatePeeringToken(ctx, q)
			if err != nil {
				return err
			}
			return a.Show(r, func() {
				a.Printf("%s\n", r.GetSecret())
				a.Note("Use this token within %s in region %s, with: berth peer join TOKEN\nThat cluster will connect to %s.", ttl, args[0], strings.Join(r.GetAddresses(), ", "))
			})
		})
	cmd.Flags().DurationVar(&ttl, "ttl", time.Hour, "lifetime of the token, at most 168h")
	cmd.Flags().StringSliceVar(&q.Advertise, "advertise", nil, "`addresses` (host:port) at which the peer reaches this cluster's servers, comma-separated (default: their advertised hosts)")
	registerNamespaces(cmd, &q.Namespaces)
	return a.WithOutput(cmd)
}

func (a app) join() *cobra.Command {
	q := &berthv1.JoinPeeringRequest{}
	cmd := a.Remote("join TOKEN", "Become a peer of the cluster that created a token",
		"Use - to read the token from standard input. If that cluster cannot be reached, the command fails, and the servers keep trying until `berth peer delete`.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if q.Secret = args[0]; args[0] == "-" {
				data, err := io.ReadAll(io.LimitReader(a.In, maxToken))
				if err != nil {
					return err
				}
				q.Secret = string(data)
			}
			q.Secret = strings.ToValidUTF8(q.GetSecret(), "?")
			p, err := c.Peering.JoinPeering(ctx, q)
			if err != nil {
				return err
			}
			if p.GetState() != "connected" && p.GetState() != "slow" {
				return problem.New(problem.Unavailable, "", "the peering with %s is not established: %s", p.GetRegion(), p.GetReason()).
					WithRemedy("the servers keep trying; watch them with berth peer list, or stop them with berth peer delete %s", p.GetRegion())
			}
			return a.Report(p, "Peered with region %s (trust domain %s).", p.GetRegion(), p.GetTrustDomain())
		})
	cmd.Flags().StringSliceVar(&q.Addresses, "peer-addr", nil, "`addresses` (host:port) of the peer's servers, comma-separated (default: those in the token)")
	registerNamespaces(cmd, &q.Namespaces)
	return a.WithOutput(cmd)
}

func (a app) end() *cobra.Command {
	cmd := a.Remote("delete REGION", "Delete a peering",
		"Deletes the peer's trust bundle and services, and closes its connections. The peer is notified if the link works. Only a new token restores the peering.",
		func(ctx context.Context, c *client.Client, args []string) error {
			get := &berthv1.GetResourceRequest{Kind: traffickind.Peering.Name, Name: args[0]}
			r, err := c.Resources.GetResource(ctx, get)
			if err == nil {
				err = a.Confirm("End the peering with %s?", args[0])
			}
			if err != nil {
				return err
			}
			if _, err = c.Resources.DeleteResource(ctx, &berthv1.DeleteResourceRequest{Kind: r.GetKind(), Name: r.GetName()}); err != nil {
				return err
			}
			for current := r; current.GetCreateRevision() == r.GetCreateRevision(); delay.Sleep(ctx, pollInterval) {
				if current, err = c.Resources.GetResource(ctx, get); err != nil && !problem.Is(err, problem.NotFound) {
					return err
				}
			}
			a.Printf("Ended the peering with %s.\n", args[0])
			if traffickind.PeeringStatus(r).GetState() == "disconnected" {
				a.Note("The link was down, so the peer was not notified. It shows the peering as disconnected until it ends it too.")
			}
			return nil
		})
	return a.WithYes(cmd)
}
