package traffic

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CertificateCommands returns `berth certificate`.
func CertificateCommands(a *cli.App) *cobra.Command {
	return a.Group("certificate", "Inspect the TLS certificates of load balancers",
		"A listener's tls block selects the source of its certificates: secrets, ACME or the cluster's CA.",
		certificateList(a), certificateCA(a))
}

func certificateList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List certificates with their expiry and problems", "With -json, prints the load balancers that have certificates.", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Resource, error) {
		all, err := cli.Resources(ctx, c, traffickind.LoadBalancer.Name)
		return slices.DeleteFunc(all, func(r *berthv1.Resource) bool { return len(traffickind.LoadBalancerStatus(r).GetCertificates()) == 0 }), err
	}, func(list []*berthv1.Resource) { printCertificates(a, list) })
}

func printCertificates(a *cli.App, balancers []*berthv1.Resource) {
	date := func(t *timestamppb.Timestamp) string {
		if t == nil {
			return "-"
		}
		return t.AsTime().Format(time.DateOnly)
	}
	t := ui.NewTable(ui.Column{Title: "LISTENER", Shrink: 12}, ui.Column{Title: "NAMESPACE", Drop: 2}, ui.Column{Title: "SOURCE", Shrink: 10},
		ui.Column{Title: "HOSTS", Shrink: 16}, ui.Column{Title: "EXPIRES"}, ui.Column{Title: "RENEWS", Drop: 1})
	var problems []string
	for _, r := range balancers {
		for _, c := range traffickind.LoadBalancerStatus(r).GetCertificates() {
			listener, source := r.GetName()+"/"+c.GetListener(), c.GetSource()
			if source == "secret" {
				source += " " + c.GetName()
			} else if c.GetChallenge() != "" {
				source += " " + c.GetChallenge()
			}
			t.Add(listener, r.GetNamespace(), source, cmp.Or(ui.OneLine(strings.Join(c.GetHosts(), ",")), "-"), date(c.GetExpireTime()), date(c.GetRenewTime()))
			if c.GetProblem() != "" {
				problems = append(problems, listener+": "+c.GetProblem())
			}
		}
	}
	a.Table(t)
	for _, text := range problems {
		a.Printf("\n%s\n", text)
	}
}

func certificateCA(a *cli.App) *cobra.Command {
	return a.Remote("ca", "Print the certificate of the CA that issues certificates for load balancers",
		"Pass the file to clients, as in: curl --cacert ca.pem. This CA is not the one that authenticates the cluster's servers, nodes and users.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			ca, err := c.Certificates.GetIssuingCA(ctx, &berthv1.GetIssuingCARequest{})
			a.Printf("%s", ca.GetCertificate())
			return err
		})
}
