package sites

import (
	"context"
	"slices"

	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// machineResolver is the engine of a network's appliance, which only answers the DNS queries of its machines.
type machineResolver struct{}

func (machineResolver) check(_ context.Context, a *appliance, r *berthv1.Resource, s *state) error {
	err := a.serveDNS(r)
	s.report.Up = err == nil
	return err
}

// machineLayouts returns the appliance of a network. Its node is empty if the network needs none.
func machineLayouts(r *berthv1.Resource) []*berthv1.Appliance {
	status := resource.Details(r, &berthv1.TenantNetworkStatus{})
	subnets := tenantnet.Subnets(networkkind.Network.Spec(r))
	for _, former := range tenantnet.Subnets(&berthv1.TenantNetwork{Subnets: status.GetFormerSubnets()}) {
		if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.DNS == former.DNS }) {
			subnets = append(subnets, former)
		}
	}
	resolver := tenantnet.Resolver(r.GetName(), subnets)
	return []*berthv1.Appliance{{
		NodeId: status.GetMachineDnsNodeId(), Resolvers: []*berthv1.ApplianceResolver{resolver},
		Ports: []*berthv1.AppliancePort{{
			Name: tenantnet.MachineDNSPort(r.GetNamespace(), r.GetName()), Mac: tenantnet.DNSMAC, Addresses: resolver.GetAddresses(), Mtu: status.GetMtu(),
		}},
	}}
}

// serveDNS answers at the addresses of the layout's resolvers.
func (a *appliance) serveDNS(r *berthv1.Resource) error {
	d := network.ApplianceDNS{Namespace: a.ns, Tenant: r.GetNamespace(), Remote: r.GetKind() == networkkind.VPN.Name}
	for _, resolver := range a.layout.GetResolvers() {
		d.Add(resolver)
	}
	return a.cfg.ServeDNS(a.dir, d)
}
