package peer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a app) list() *cobra.Command {
	cmd := a.Remote("list", "List the peers with their health and capacity", "CPU, memory and GPUs are allocated of total. The figures of a disconnected peer are its last report.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			r, err := c.Peering.ListPeers(ctx, &berthv1.ListPeersRequest{})
			if err != nil {
				return err
			}
			return cli.ShowList(a.App, r.GetPeers(), func() { a.printPeers(r) })
		})
	return a.WithOutput(cmd)
}

func (a app) printPeers(r *berthv1.ListPeersResponse) {
	cli.Table[*berthv1.Peer]{
		EmptyNote: fmt.Sprintf("Region %s has no peers. Create a token for another cluster with: berth peer token REGION", r.GetRegion()),
		Columns: []ui.Column{{Title: "REGION"}, {Title: "STATE"}, {Title: "CONTACT", Drop: 4}, {Title: "VERSION", Drop: 6},
			{Title: "SERVERS", Drop: 5}, {Title: "NODES", Drop: 1}, {Title: "CPU", Drop: 2}, {Title: "MEMORY", Drop: 2},
			{Title: "GPUS", Drop: 3}, {Title: "EXPORTS", Drop: 7}, {Title: "IMPORTS", Drop: 7}},
		Row: func(p *berthv1.Peer) []any {
			var contact, servers, nodes, cpu, memory, gpus string
			if p.GetRoundTrip() != nil {
				contact = p.GetRoundTrip().AsDuration().Round(100 * time.Microsecond).String()
			} else if p.GetContactTime() != nil {
				contact = ui.Ago(p.GetContactTime())
			}
			if h := p.GetHealth(); h != nil {
				used, total := h.GetAllocated(), h.GetCapacity()
				servers, nodes = fmt.Sprintf("%d/%d", h.GetAliveServers(), h.GetServers()), fmt.Sprintf("%d/%d", h.GetReadyNodes(), h.GetNodes())
				cpu, memory = ui.Milli(used.GetCpuMilli())+"/"+ui.Milli(total.GetCpuMilli()), ui.MiB(used.GetMemoryMib())+"/"+ui.MiB(total.GetMemoryMib())
				if total.GetGpuMilli() > 0 {
					gpus = ui.Milli(used.GetGpuMilli()) + "/" + ui.Milli(total.GetGpuMilli())
				}
			}
			return []any{p.GetRegion(), ui.Status(p.GetState()), contact, p.GetHealth().GetVersion(), servers, nodes, cpu, memory, gpus, p.GetExports(), p.GetImports()}
		},
	}.Print(a.App, r.GetPeers())
	for _, p := range r.GetPeers() {
		if p.GetReason() != "" {
			a.Printf("%s: %s\n", p.GetRegion(), ui.OneLine(p.GetReason()))
		}
	}
}

func (a app) services() *cobra.Command {
	return cli.List(a.App, "list", "List the services that peers export to this cluster", "STATUS is the peer's last report. List this cluster's exports with `berth get exported_service`.",
		func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Import, error) {
			r, err := c.Peering.ListImports(ctx, &berthv1.ListImportsRequest{})
			return r.GetImports(), err
		}, a.printImports)
}

func (a app) printImports(imports []*berthv1.Import) {
	cli.Table[*berthv1.Import]{
		EmptyNote: "No peer exports a service to namespace " + a.Client.Namespace() + ".",
		Columns:   []ui.Column{{Title: "NAME"}, {Title: "PORT"}, {Title: "PROTOCOL"}, {Title: "STATUS"}, {Title: "FAILOVER", Drop: 1}},
		Row: func(i *berthv1.Import) []any {
			ports := strings.ReplaceAll(strings.Trim(fmt.Sprint(i.GetPorts()), "[]"), " ", ",")
			return []any{i.GetDnsName(), cmp.Or(ports, "-"), i.GetProtocol(), ui.Status(map[bool]string{true: "ready", false: "not ready"}[i.GetAvailable()]), strings.Join(i.GetFailover(), ",")}
		},
	}.Print(a.App, imports)
	if slices.ContainsFunc(imports, func(i *berthv1.Import) bool { return len(i.GetPorts()) == 0 }) {
		a.Note("A name without a port does not resolve, because this cluster has no gateway. Create one by applying: peer_gateway \"main\" {}")
	}
}
