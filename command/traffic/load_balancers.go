package traffic

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ShowLoadBalancer prints a load balancer's addresses, replicas, certificates and routes.
func ShowLoadBalancer(ctx context.Context, a *cli.App, c *client.Client, r *berthv1.Resource, state string) error {
	spec, status := traffickind.LoadBalancer.Spec(r), traffickind.LoadBalancerStatus(r)
	a.Printf("%s  %s\n", a.Paint(ui.Bold, r.AsOwner()), a.Status(state))
	field := func(name string, values ...string) {
		for _, value := range values {
			if value != "" {
				a.Printf("%-10s %s\n", name, ui.OneLine(value))
				name = ""
			}
		}
	}
	field("Reason", r.GetStatus().GetReason())
	field("Notes", status.GetNotes()...)
	field("URLs", status.GetUrls()...)
	field("Addresses", strings.Join(status.GetAddresses(), ", "))
	field("Pool", status.GetAnnounced().GetPool())
	field("Network", status.GetNetwork())
	field("Clients", describeClients(spec)...)
	field("Replicas", fmt.Sprintf("%d of %d ready", status.GetReadyReplicas(), status.GetReplicas()))
	if status.GetJob() != "" {
		field("Logs", fmt.Sprintf("berth job logs -n %s %s", r.GetNamespace(), status.GetJob()))
	}
	if err := printReplicas(ctx, a, c, r.GetNamespace(), status); err != nil {
		return err
	}
	listenerCertificateTable.Section(a, status.GetCertificates())
	routes, err := routeTable(ctx, c, r.GetNamespace(), spec)
	if err != nil {
		return err
	}
	a.Printf("\n")
	a.Table(routes)
	return nil
}

// instancesOf returns the instances of a service, which may not exist.
func instancesOf(ctx context.Context, c *client.Client, namespace, service string) ([]*berthv1.ServiceInstance, error) {
	r, err := c.Services.GetService(ctx, &berthv1.GetServiceRequest{Namespace: namespace, Service: service})
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	return r.GetInstances(), err
}

// printReplicas prints the replicas, if there are any. Their service has the name of their job.
func printReplicas(ctx context.Context, a *cli.App, c *client.Client, namespace string, status *berthv1.LoadBalancerStatus) error {
	if status.GetJob() == "" {
		return nil
	}
	instances, err := instancesOf(ctx, c, namespace, status.GetJob())
	cli.Table[*berthv1.ServiceInstance]{
		Columns: []ui.Column{{Title: "REPLICA"}, {Title: "NODE"}, {Title: "STATUS"}, {Title: "ANNOUNCES", Drop: 1}, {Title: "REASON", Drop: 2, Shrink: 12}},
		Row: func(i *berthv1.ServiceInstance) []any {
			announces := ""
			if i.GetNodeId() == status.GetAnnounced().GetNodeId() {
				announces = strings.Join(traffickind.AnnouncedAddresses(status.GetAnnounced()), ",")
			}
			return []any{ui.ShortID(i.GetAllocId()), i.GetNodeName(), ui.Status(map[bool]string{true: "ready", false: "pending"}[i.GetReady()]), announces, i.GetReason()}
		},
	}.Section(a, instances)
	return err
}

var listenerCertificateTable = cli.Table[*berthv1.CertificateStatus]{
	Columns: []ui.Column{{Title: "LISTENER"}, {Title: "CERTIFICATE", Shrink: 20}, {Title: "EXPIRES"}, {Title: "PROBLEM", Drop: 1, Shrink: 20}},
	Row: func(c *berthv1.CertificateStatus) []any {
		expires := "-"
		if c.GetExpireTime() != nil {
			expires = c.GetExpireTime().AsTime().Local().Format(time.DateTime)
		}
		return []any{c.GetListener(), strings.Join(c.GetHosts(), ","), expires, c.GetProblem()}
	},
}

// routeTable has one row for each backend of each route.
func routeTable(ctx context.Context, c *client.Client, namespace string, spec *berthv1.LoadBalancer) (_ *ui.Table, err error) {
	instances := map[string][]*berthv1.ServiceInstance{}
	for _, name := range traffickind.RoutedServices(spec) {
		if instances[name], err = instancesOf(ctx, c, namespace, name); err != nil {
			return nil, err
		}
	}
	t := ui.NewTable(ui.Column{Title: "LISTENER"}, ui.Column{Title: "PORT", Right: true}, ui.Column{Title: "ROUTE", Shrink: 20}, ui.Column{Title: "BACKEND", Shrink: 12},
		ui.Column{Title: "WEIGHT", Right: true, Drop: 2}, ui.Column{Title: "READY", Right: true}, ui.Column{Title: "STANDBY", Right: true, Drop: 1})
	for _, l := range spec.GetListeners() {
		port := fmt.Sprint(l.GetPort())
		if traffickind.IsUDP(l) {
			port += "/udp"
		}
		for _, r := range l.GetRoutes() {
			match := describeMatch(r)
			if r.GetRedirect() != nil {
				t.Add(l.GetName(), port, match, fmt.Sprint("redirect ", r.GetRedirect().GetStatus()), "", "-", "")
			}
			for _, b := range traffickind.RouteBackends(r) {
				name, ready, standby := describeBackend(b, instances[b.GetService()])
				if r.GetBackendTls() != nil {
					name += " over TLS"
				}
				weight := ""
				if len(r.GetBackends()) > 1 {
					weight = fmt.Sprint(b.GetWeight())
				}
				t.Add(l.GetName(), port, match, name, weight, ready, standby)
			}
		}
	}
	return t, nil
}

func describeBackend(b *berthv1.RouteBackend, instances []*berthv1.ServiceInstance) (name, ready, standby string) {
	if b.GetService() == "" {
		return strings.Join(b.GetAddresses(), ","), "-", ""
	}
	var active, up, warm int
	for _, i := range instances {
		switch {
		case b.GetTag() != "" && !slices.Contains(i.GetTags(), b.GetTag()):
		case i.GetStandby():
			warm++
			standby = fmt.Sprint(warm)
		default:
			if active++; i.GetReady() {
				up++
			}
		}
	}
	if name = b.GetService(); b.GetTag() != "" {
		name += " (" + b.GetTag() + ")"
	}
	return name, fmt.Sprintf("%d/%d", up, active), standby
}
