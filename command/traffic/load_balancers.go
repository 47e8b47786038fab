package traffic

import (
	"context"
	"errors"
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
	replicas, err := replicaTable(ctx, c, r.GetNamespace(), status)
	if err != nil {
		return err
	}
	routes, err := routeTable(ctx, c, r.GetNamespace(), spec)
	if err != nil {
		return err
	}
	for _, t := range []*ui.Table{replicas, certificateTable(status), routes} {
		if t != nil {
			a.Printf("\n")
			err = errors.Join(err, a.Table(t))
		}
	}
	return err
}

// instancesOf returns the instances of a service, which may not exist.
func instancesOf(ctx context.Context, c *client.Client, namespace, service string) ([]*berthv1.ServiceInstance, error) {
	r, err := c.Services.GetService(ctx, &berthv1.GetServiceRequest{Namespace: namespace, Service: service})
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	return r.GetInstances(), err
}

// replicaTable returns nil without replicas. Their service has the name of their job.
func replicaTable(ctx context.Context, c *client.Client, namespace string, status *berthv1.LoadBalancerStatus) (*ui.Table, error) {
	if status.GetJob() == "" {
		return nil, nil
	}
	instances, err := instancesOf(ctx, c, namespace, status.GetJob())
	if len(instances) == 0 {
		return nil, err
	}
	t := ui.NewTable(ui.Column{Title: "REPLICA"}, ui.Column{Title: "NODE"}, ui.Column{Title: "STATUS"}, ui.Column{Title: "ANNOUNCES", Drop: 1}, ui.Column{Title: "REASON", Drop: 2, Shrink: 12})
	for _, i := range instances {
		announces := ""
		if i.GetNodeId() == status.GetAnnounced().GetNodeId() {
			announces = strings.Join(traffickind.AnnouncedAddresses(status.GetAnnounced()), ",")
		}
		t.Add(fmt.Sprintf("%.8s", i.GetAllocId()), i.GetNodeName(), ui.Status(map[bool]string{true: "ready", false: "pending"}[i.GetReady()]), announces, i.GetReason())
	}
	return t, nil
}

func certificateTable(status *berthv1.LoadBalancerStatus) *ui.Table {
	if len(status.GetCertificates()) == 0 {
		return nil
	}
	t := ui.NewTable(ui.Column{Title: "LISTENER"}, ui.Column{Title: "CERTIFICATE", Shrink: 20}, ui.Column{Title: "EXPIRES"}, ui.Column{Title: "PROBLEM", Drop: 1, Shrink: 20})
	for _, c := range status.GetCertificates() {
		expires := "-"
		if c.GetExpireTime() != nil {
			expires = c.GetExpireTime().AsTime().Local().Format(time.DateTime)
		}
		t.Add(c.GetListener(), strings.Join(c.GetHosts(), ","), expires, c.GetProblem())
	}
	return t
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
