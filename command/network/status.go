package network

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) listCommand() *cobra.Command {
	cmd := a.Remote("list", "List tenant networks", "", func(ctx context.Context, c *client.Client, _ []string) error {
		networks, err := cli.Resources(ctx, c, networkkind.Network.Name)
		if err != nil {
			return err
		}
		if a.Structured() {
			return cli.ShowList(a.App, networks, nil)
		}
		return PrintNetworks(ctx, a.App, c, c.Namespace(), networks)
	})
	return a.WithOutput(cmd)
}

func listAttachments(ctx context.Context, c *client.Client, namespace, network string) ([]*berthv1.Attachment, error) {
	return client.All(ctx, c.Networks.ListAttachments, &berthv1.ListAttachmentsRequest{Namespace: namespace, Network: network}, (*berthv1.ListAttachmentsResponse).GetAttachments)
}

// PrintNetworks prints a table of networks in namespace, which may be "*".
func PrintNetworks(ctx context.Context, a *cli.App, c *client.Client, namespace string, networks []*berthv1.Resource) error {
	if len(networks) == 0 {
		a.Printf("No networks. Declare one in a file, and run berth apply.\n")
		return nil
	}
	attachments, err := listAttachments(ctx, c, namespace, "")
	if err != nil {
		return err
	}
	counts := map[[2]string]int{}
	for _, attachment := range attachments {
		counts[[2]string{attachment.GetNamespace(), attachment.GetGrant().GetNetwork()}]++
	}
	cli.Table[*berthv1.Resource]{
		Columns: []ui.Column{{Title: "NETWORK"}, {Title: "NAMESPACE", Drop: 1}, {Title: "TYPE", Drop: 1}, {Title: "SUBNETS"},
			{Title: "GATEWAY", Drop: 2}, {Title: "ATTACHMENTS", Right: true}, {Title: "STATUS"}, {Title: "REASON", Drop: 1, Shrink: 12}},
		Row: func(r *berthv1.Resource) []any {
			spec := networkkind.Network.Spec(r)
			return []any{r.GetName(), a.NamespaceCell(r.GetNamespace()), typeOf(spec), strings.Join(spec.GetSubnets(), " "), spec.GetGateway(),
				counts[[2]string{r.GetNamespace(), r.GetName()}], ui.Status(statusOf(r)), r.GetStatus().GetReason()}
		},
	}.Print(a, networks)
	return nil
}

func typeOf(spec *berthv1.TenantNetwork) string {
	switch physical := spec.GetPhysical(); {
	case physical == nil:
		return "overlay"
	case physical.GetTrunk():
		return "trunk"
	case physical.GetVlan() != 0:
		return fmt.Sprint("vlan ", physical.GetVlan())
	}
	return "flat"
}

func statusOf(r *berthv1.Resource) string {
	switch {
	case r.GetDeleteTime() != nil:
		return "deleting"
	case r.Ready():
		return "ready"
	}
	return "pending"
}

func (a *app) statusCommand() *cobra.Command {
	cmd := a.Remote("status [NETWORK]", "Show a network and its attachments",
		"Without a network, lists the attachments of all networks in the namespace. The JSON output is the list of attachments.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			var r *berthv1.Resource
			if len(args) > 0 {
				if r, err = c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: networkkind.Network.Name, Namespace: c.Namespace(), Name: args[0]}); err != nil {
					return err
				}
			}
			attachments, err := listAttachments(ctx, c, c.Namespace(), r.GetName())
			if err != nil {
				return err
			}
			return cli.ShowList(a.App, attachments, func() {
				if r != nil {
					a.printNetwork(r)
				}
				a.printAttachments(attachments)
			})
		})
	return a.WithOutput(cmd)
}

func (a *app) printNetwork(r *berthv1.Resource) {
	spec, status := networkkind.Network.Spec(r), &berthv1.TenantNetworkStatus{}
	_ = resource.Decode(r.GetStatus().GetDetails(), status) // a newer server may add fields
	a.Printf("%s  %s  %s\n", a.Paint(ui.Bold, r.GetName()), typeOf(spec), a.Status(statusOf(r)))
	if reason := r.GetStatus().GetReason(); reason != "" {
		a.Printf("reason   %s\n", ui.OneLine(reason))
	}
	a.Printf("subnets  %s\n", strings.Join(spec.GetSubnets(), " "))
	if former := status.GetFormerSubnets(); len(former) > 0 {
		a.Printf("former   %s (older instances keep these until their next allocation)\n", strings.Join(former, " "))
	}
	if status.GetMtu() != 0 {
		a.Printf("mtu      %d\n", status.GetMtu())
	}
	if spec.GetGateway() != "" {
		a.Printf("gateway  %s\n", strings.Join(append([]string{spec.GetGateway()}, status.GetExternalAddresses()...), " "))
	}
	for _, user := range r.GetUsedBy() {
		if strings.HasPrefix(user, networkkind.Router.Name+"/") {
			a.Printf("router   %s\n", user[strings.LastIndex(user, "/")+1:])
		}
	}
	a.Printf("\n")
}

func (a *app) printAttachments(attachments []*berthv1.Attachment) {
	cli.Table[*berthv1.Attachment]{
		Empty: "No attachments.",
		Columns: []ui.Column{{Title: "INSTANCE"}, {Title: "NAMESPACE", Drop: 1}, {Title: "NETWORK"}, {Title: "ADDRESSES"},
			{Title: "MAC", Drop: 2}, {Title: "NODE"}, {Title: "ALLOC", Drop: 1}, {Title: "SECURITY GROUPS", Shrink: 15}},
		Row: func(at *berthv1.Attachment) []any {
			var addresses []string
			for _, address := range at.GetGrant().IPs() {
				addresses = append(addresses, address.String())
			}
			return []any{at.GetInstance(), a.NamespaceCell(at.GetNamespace()), at.GetGrant().GetNetwork(), strings.Join(addresses, " "), at.GetGrant().GetMac(),
				at.GetNodeName(), cmp.Or(ui.ShortID(at.GetAllocId()), "reserved"), strings.Join(at.GetSecurityGroups(), " ")}
		},
	}.Print(a.App, attachments)
}
