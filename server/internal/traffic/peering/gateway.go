package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/owned"
)

const (
	// handoverDelay is how long a stopping replica serves the clients that have cached its address.
	handoverDelay = 3 * time.Second
	// recheckDelay covers the causes of unreadiness that change without an event.
	recheckDelay = 5 * time.Second
)

// gatewayController returns the controller that maintains each gateway's job and floating IP.
func (m *Manager) gatewayController() *controller.Controller[controller.Key] {
	kind, store := traffickind.PeerGateway, m.cfg.Store
	c := controllers.ForKind[*berthv1.PeerGateway]{Kind: kind, Name: kind.Name, Apply: m.applyGateway, Cleanup: m.deleteGateway}.Controller(m.cfg.Leader)
	c.Sources = append(c.Sources, owned.Source(store, kind.Name), controllers.FeedOf(store, kind.Name, []state.Table{state.TableResources, state.TableServices},
		func(c *state.Change, add func(controller.Key)) {
			i, _ := cmp.Or(c.Item(), c.Before()).(*berthv1.ServiceInstance)
			if changed := kindOf(c); changed == networkkind.FloatingIP.Name || changed == networkkind.Router.Name || tenantnet.IsProxyName(i.GetService()) {
				for r := range store.View().Resources(kind.Name, c.Namespace) {
					add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
				}
			}
		}))
	return c
}

// gatewayJob returns the job of a gateway's replicas. It does not depend on peers or services.
func gatewayJob(name string, spec *berthv1.PeerGateway) *berthv1.Job {
	health := &berthv1.Port{Name: haproxy.HealthPort, Protocol: "tcp"}
	g := &berthv1.Group{
		Name: "replica", Count: new(spec.GetReplicas()), DiskMib: 100,
		Tasks:         []*berthv1.Task{haproxy.ReplicaTask(&berthv1.LoadBalancer{CpuMilli: spec.GetCpuMilli(), MemoryMib: spec.GetMemoryMib()})},
		Network:       &berthv1.Network{Ports: []*berthv1.Port{health}},
		Services:      []*berthv1.Service{{Name: name, Checks: []*berthv1.Check{haproxy.ReplicaCheck()}}},
		Constraints:   []*berthv1.Constraint{{Operator: "distinct_hosts"}},
		Disruption:    &berthv1.Disruption{MaxUnavailable: "1"},
		Update:        &berthv1.UpdateStrategy{MinHealthyTime: durationpb.New(handoverDelay)},
		Reschedule:    &berthv1.ReschedulePolicy{MaxDelay: durationpb.New(time.Minute)},
		ShutdownDelay: durationpb.New(handoverDelay),
	}
	if spec.GetNetwork() != "" {
		g.Network.Attachments, health.To = []*berthv1.NetworkAttach{{Network: spec.GetNetwork()}}, haproxy.HealthTarget(nil)
	} else {
		g.Network.Mode, health.HostAddress = "host", "node"
		g.Network.Ports = append(g.Network.Ports,
			&berthv1.Port{Name: haproxy.GatewayPeerPort, Static: spec.GetPort(), Protocol: "tcp", HostAddress: "node"},
			&berthv1.Port{Name: haproxy.GatewayHTTPPort, Static: spec.GetHttpPort(), Protocol: "tcp", HostAddress: "node"},
			&berthv1.Port{Name: haproxy.GatewayTCPPort, Static: spec.GetTcpPort(), Count: traffickind.GatewayTCPPorts, Protocol: "tcp", HostAddress: "node"})
	}
	return &berthv1.Job{Name: name, NodePool: spec.GetNodePool(), Groups: []*berthv1.Group{g}}
}

func (m *Manager) applyGateway(ctx context.Context, r *berthv1.Resource, spec *berthv1.PeerGateway, status *berthv1.ResourceStatus) (time.Duration, error) {
	name := tenantnet.PeerGatewayName(r.GetName())
	job, err := owned.Admit(m.cfg.Store.View(), r, gatewayJob(name, spec))
	if err == nil {
		err = m.cfg.Trust.Ensure(ctx)
	}
	if err == nil {
		err = owned.Sync(ctx, m.cfg.Leader, r, job)
	}
	if err != nil {
		return 0, feature.FirstCause(err)
	}
	details := &berthv1.PeerGatewayStatus{Job: name}
	public, addressProblem := m.syncFloatingIP(ctx, r, spec)
	hosts, replicaProblem := m.replicas(owned.Job(m.cfg.Store.View(), r, name), details)
	if spec.GetNetwork() != "" {
		hosts = public
	}
	for _, host := range hosts[:min(len(hosts), traffickind.MaxPeerAddresses)] {
		details.Endpoints = append(details.Endpoints, net.JoinHostPort(host, fmt.Sprint(spec.GetPort())))
	}
	if len(spec.GetAdvertise()) > 0 {
		details.Endpoints = spec.GetAdvertise()
	}
	status.Reason = cmp.Or(addressProblem, replicaProblem)
	if status.Ready, status.Details = status.GetReason() == "", resource.Encode(details); !status.GetReady() {
		return recheckDelay, nil
	}
	return 0, nil
}

// replicas counts the ready replicas in details. It returns their nodes' addresses, and why some are missing.
func (m *Manager) replicas(job *berthv1.Job, details *berthv1.PeerGatewayStatus) (hosts []string, reason string) {
	view, current := m.cfg.Store.View(), uint32(0)
	for i := range view.ServiceInstances(job.GetNamespace(), job.GetName()) {
		if i.GetJob() != job.GetName() {
			continue
		}
		hosts = append(hosts, i.GetAddress()) // peers check each address themselves
		for _, task := range view.Alloc(i.GetAllocId()).GetTasks() {
			if rejection := haproxy.Rejection(task); rejection != "" {
				reason = fmt.Sprintf("the replica on %s rejected the configuration: %s", i.GetNodeName(), rejection)
			}
		}
		if i.GetReady() {
			if details.ReadyReplicas++; i.GetJobVersion() == job.GetVersion() {
				current++
			}
		}
	}
	if wanted := job.GroupNamed("replica").GetCount(); reason == "" && current < wanted {
		health := m.cfg.JobHealth(view, job)
		reason = fmt.Sprintf("%d of %d replicas are ready: %s", current, wanted, cmp.Or(health.GetReasonMention().GetAnonymous(), health.GetReason(), "starting"))
	}
	return slices.Compact(slices.Sorted(slices.Values(hosts))), reason
}

// syncFloatingIP maintains the floating IP of a gateway on a tenant network. It returns the address, or why
// there is none.
func (m *Manager) syncFloatingIP(ctx context.Context, r *berthv1.Resource, spec *berthv1.PeerGateway) (addresses []string, reason string) {
	view, name := m.cfg.Store.View(), tenantnet.PeerGatewayName(r.GetName())
	external := ""
	if spec.GetNetwork() != "" {
		if external = traffickind.ExternalNetworkOf(view, view.Resource(networkkind.Network.Ref(r.GetNamespace(), spec.GetNetwork()))); external == "" {
			reason = fmt.Sprintf("network %q has no route to peers; set its gateway to an external network", spec.GetNetwork())
		}
	}
	if external == "" {
		if err := owned.DeleteResource(ctx, m.cfg.Leader, r, networkkind.FloatingIP, name); err != nil && !errors.As(err, new(controllers.Waiting)) {
			return nil, err.Error()
		}
		return nil, reason
	}
	err := owned.SetResource(ctx, m.cfg.Leader, r, networkkind.FloatingIP, name, &berthv1.FloatingIP{
		Network: spec.GetNetwork(), ExternalNetwork: external, Address: r.GetSpec().GetFields()["address"].GetStringValue(),
		Forwards: []*berthv1.PortForward{{Port: fmt.Sprint(spec.GetPort(), "/tcp"), Target: tenantnet.ServiceTarget + name}},
	})
	floating := owned.Resource(m.cfg.Store.View(), r, networkkind.FloatingIP, name)
	if address := floating.GetStatus().GetDetails().GetFields()["address"].GetStringValue(); address != "" {
		addresses = append(addresses, address)
	}
	if err != nil {
		reason = "floating_ip: " + err.Error()
	} else if !floating.Ready() {
		reason = "floating_ip: " + cmp.Or(floating.GetStatus().GetReason(), "assigning an address")
	}
	return addresses, reason
}

func (m *Manager) deleteGateway(ctx context.Context, r *berthv1.Resource, _ *berthv1.PeerGateway) error {
	name := tenantnet.PeerGatewayName(r.GetName())
	if err := owned.Delete(ctx, m.cfg.Leader, r, name); err != nil {
		return err
	}
	return owned.DeleteResource(ctx, m.cfg.Leader, r, networkkind.FloatingIP, name)
}
