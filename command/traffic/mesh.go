package traffic

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MeshCommands returns `berth mesh`.
func MeshCommands(a *cli.App) *cobra.Command {
	return a.Group("mesh", "Inspect calls between services, and manage the CA of X.509 identities",
		"A group joins the service mesh with a mesh block. Apply a service_policy to allow its callers.",
		meshCalls(a), meshBundle(a), meshRotate(a))
}

func meshCalls(a *cli.App) *cobra.Command {
	var window time.Duration
	cmd := a.Remote("calls", "List the measured calls from and to the namespace",
		"DENIED counts the calls that a service's policy has refused, or would refuse in strict mode. A TCP connection is one call.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			resp, err := c.Mesh.ListCalls(ctx, &berthv1.ListCallsRequest{Window: durationpb.New(window)})
			if err != nil {
				return err
			}
			return cli.ShowList(a, resp.GetCalls(), func() { printCalls(a, resp) })
		})
	cmd.Flags().DurationVar(&window, "window", time.Minute, "sum the calls of this `duration`, at most 1h")
	return a.WithOutput(cmd)
}

func printCalls(a *cli.App, resp *berthv1.ListCallsResponse) {
	cli.Table[*berthv1.ServiceCalls]{
		Empty: fmt.Sprintf("No sidecar or load balancer has reported calls in the last %s.", resp.GetWindow().AsDuration()),
		Columns: []ui.Column{{Title: "CALLER", Shrink: 16}, {Title: "SERVICE", Shrink: 12}, {Title: "CALLS"},
			{Title: "RATE", Drop: 1}, {Title: "ERRORS"}, {Title: "DENIED"}, {Title: "LATENCY", Drop: 2}},
		Row: func(c *berthv1.ServiceCalls) []any {
			latency := "-"
			if c.GetRequests() > 0 {
				latency = fmt.Sprintf("%dms", c.GetMeanLatency().AsDuration().Milliseconds())
			}
			return []any{traffickind.FormatCaller(c.GetCaller()), c.GetNamespace() + "/" + c.GetService(), fmt.Sprint(c.GetRequests()),
				fmt.Sprintf("%.1f/s", c.GetRate()), fmt.Sprint(c.GetErrors()), fmt.Sprint(c.GetDenied()), latency}
		},
	}.Print(a, resp.GetCalls())
}

func meshBundle(a *cli.App) *cobra.Command {
	return cli.Query(a, "bundle", "Print the certificates that verify X.509 workload identities", "With -json, also prints the trust domain.",
		func(ctx context.Context, c *client.Client, _ []string) (*berthv1.TrustBundle, error) {
			return c.Mesh.GetTrustBundle(ctx, &berthv1.GetTrustBundleRequest{})
		}, func(bundle *berthv1.TrustBundle) {
			a.Printf("%s", bundle.GetCertificates())
		})
}

func meshRotate(a *cli.App) *cobra.Command {
	var revoke bool
	cmd := cli.Query(a, "rotate", "Replace the CA of X.509 workload identities",
		"Tasks and sidecars keep running and receive new certificates. The previous CA stays in the bundle for 24 hours.",
		func(ctx context.Context, c *client.Client, _ []string) (*berthv1.TrustBundle, error) {
			return c.Mesh.RotateTrustBundle(ctx, &berthv1.RotateTrustBundleRequest{Revoke: revoke})
		}, func(bundle *berthv1.TrustBundle) {
			if until := bundle.GetPreviousUntil(); until != nil {
				a.Printf("Rotated the CA. The previous one is trusted until %s.\n", until.AsTime().UTC().Format(time.RFC3339))
			} else {
				a.Printf("Rotated the CA, and revoked the previous one.\n")
			}
		})
	cmd.Flags().BoolVar(&revoke, "revoke", false, "stop trusting the previous CA immediately; new connections fail until both sides have their new certificates")
	return cmd
}
