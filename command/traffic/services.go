package traffic

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ServiceCommands returns `berth service`.
func ServiceCommands(a *cli.App) *cobra.Command {
	return a.Group("service", "Inspect registered services", "", serviceList(a), serviceInfo(a))
}

func serviceList(a *cli.App) *cobra.Command {
	var filter string
	cmd := cli.List(a, "list", "List services with their ready instances",
		"A service is listed while an allocation provides it. Every agent resolves it in DNS as <service>.<namespace>.berth.",
		func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.ServiceSummary, error) {
			return client.All(ctx, c.Services.ListServices, &berthv1.ListServicesRequest{Filter: filter}, (*berthv1.ListServicesResponse).GetServices)
		}, func(list []*berthv1.ServiceSummary) {
			cli.Table[*berthv1.ServiceSummary]{
				Empty:   fmt.Sprintf("No services in namespace %s. Declare one in a job's group: service \"web\" { port = \"http\" }", a.Client.Namespace()),
				Columns: []ui.Column{{Title: "SERVICE"}, {Title: "NAMESPACE", Drop: 2}, {Title: "READY", Right: true}, {Title: "TAGS", Shrink: 8, Drop: 1}},
				Row: func(s *berthv1.ServiceSummary) []any {
					return []any{s.GetName(), s.GetNamespace(), follow.FormatReadyCount(s.GetReady(), s.GetInstances()-s.GetStandby(), s.GetStandby()), strings.Join(s.GetTags(), " ")}
				},
			}.Print(a, list)
		})
	cli.RegisterFilter(cmd, &filter, `name == "web"`)
	return cmd
}

func serviceInfo(a *cli.App) *cobra.Command {
	var tag string
	var ready bool
	cmd := cli.Query(a, "status SERVICE", "Show the instances of a service", "", func(ctx context.Context, c *client.Client, args []string) (*berthv1.GetServiceResponse, error) {
		return c.Services.GetService(ctx, &berthv1.GetServiceRequest{Service: args[0], Tag: tag, Ready: ready})
	}, func(s *berthv1.GetServiceResponse) { printService(a, s) })
	cmd.Flags().StringVar(&tag, "tag", "", "show only instances with this `tag`")
	cmd.Flags().BoolVar(&ready, "ready", false, "show only ready instances")
	cmd.ValidArgsFunction = completeServices(a)
	return cmd
}

func printService(a *cli.App, s *berthv1.GetServiceResponse) {
	ready, standby, note := 0, 0, ""
	for _, i := range s.GetInstances() {
		if i.GetReady() {
			ready++
		}
		if i.GetStandby() {
			standby++
			note = fmt.Sprintf(", %d on standby", standby)
		}
	}
	a.Printf("%s  %d of %d ready%s  %s.%s.berth\n\n", a.Paint(ui.Bold, s.GetName()), ready, len(s.GetInstances())-standby, note, s.GetName(), s.GetNamespace())
	cli.Table[*berthv1.ServiceInstance]{
		Columns: []ui.Column{{Title: "ALLOC"}, {Title: "JOB", Shrink: 8, Drop: 3}, {Title: "ADDRESS"}, {Title: "NODE", Shrink: 6, Drop: 2}, {Title: "TAGS", Shrink: 6, Drop: 4}, {Title: "READY"}, {Title: "REASON", Shrink: 10, Drop: 1}},
		Row: func(i *berthv1.ServiceInstance) []any {
			return []any{ui.ShortID(i.GetAllocId()), fmt.Sprintf("%s.%s[%d]", i.GetJob(), i.GetGroup(), i.GetIndex()), endpoint(i), i.GetNodeName(), strings.Join(i.GetTags(), " "), ui.Status(readiness(i)), i.GetReason()}
		},
	}.Print(a, s.GetInstances())
}

func endpoint(i *berthv1.ServiceInstance) string {
	if i.GetPort() == 0 {
		return i.GetAddress()
	}
	return net.JoinHostPort(i.GetAddress(), strconv.Itoa(int(i.GetPort())))
}

func readiness(i *berthv1.ServiceInstance) string {
	switch {
	case i.GetReady():
		return "ready"
	case i.GetCanaryPercent() > 0:
		return fmt.Sprintf("canary (%d%%)", i.GetCanaryPercent())
	case i.GetCanary():
		return "canary"
	case i.GetStandby():
		return "standby"
	}
	return "not ready"
}

// PrintAllocServices prints an allocation's services and their checks.
func PrintAllocServices(a *cli.App, instances []*berthv1.ServiceInstance) {
	for _, i := range instances {
		a.Printf("\nservice %s  %s  %s", a.Paint(ui.Bold, i.GetService()), endpoint(i), a.Status(readiness(i)))
		if i.GetReason() != "" {
			a.Printf(" (%s)", ui.OneLine(i.GetReason()))
		}
		a.Printf("\n")
		if len(i.GetChecks()) == 0 {
			continue
		}
		cli.Table[*berthv1.CheckState]{
			Columns: []ui.Column{{Title: "CHECK"}, {Title: "FOR", Drop: 2}, {Title: "STATUS"}, {Title: "SINCE", Drop: 1}, {Title: "OUTPUT", Shrink: 10}},
			Row: func(k *berthv1.CheckState) []any {
				return []any{k.GetCheck(), k.GetOn(), ui.Status(k.GetStatus().String()), ui.Ago(k.GetSince()), k.GetOutput()}
			},
		}.Print(a, i.GetChecks())
	}
}

func completeServices(a *cli.App) cobra.CompletionFunc {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Services.ListServices(ctx, &berthv1.ListServicesRequest{Prefix: prefix, PageSize: cli.CompleteCount, Stale: true})
		var names []string
		for _, s := range r.GetServices() {
			names = append(names, s.GetName())
		}
		return names, err
	})
}
