package balancer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/internal/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// On a tenant network, a load balancer owns a virtual IP and a floating IP. Both have the name of the
// replicas' service, and lead to its ready instances.

func (b *balancer) ownedName() string { return tenantnet.LoadBalancerName(b.r.GetName()) }

func (b *balancer) owned(kind resource.Definition) *berthv1.Resource {
	return owned.Resource(b.view, b.r, kind, b.ownedName())
}

// tenantSpecs returns the virtual IP and the floating IP that the load balancer needs on a network. Either
// may be nil. An address inside the network keeps it private, unless external_network is set.
func (b *balancer) tenantSpecs(name string) (virtual *berthv1.VirtualIP, floating *berthv1.FloatingIP, err error) {
	network := b.view.Resource(resource.Network.Ref(b.r.GetNamespace(), name))
	if network == nil {
		return nil, nil, nil
	}
	spec, gateway := resource.Network.Spec(network), resource.ExternalNetworkOf(b.view, network)
	address, _ := netip.ParseAddr(b.spec.GetAddress())
	inside := slices.ContainsFunc(tenantnet.Subnets(spec), func(s tenantnet.Subnet) bool { return s.Prefix.Contains(address) })
	virtual = &berthv1.VirtualIP{Network: name, Addresses: b.spec.GetVirtualAddresses()}
	floating = &berthv1.FloatingIP{Network: name, ExternalNetwork: cmp.Or(b.spec.GetExternalNetwork(), gateway), Address: b.spec.GetAddress()}
	for _, number := range haproxy.Ports(b.spec) {
		port := fmt.Sprint(number, "/tcp")
		virtual.Ports = append(virtual.Ports, port)
		floating.Forwards = append(floating.Forwards, &berthv1.PortForward{Port: port, Target: tenantnet.ServiceTarget + b.ownedName()})
	}
	if inside {
		virtual.Addresses, floating.Address, floating.ExternalNetwork = withAddress(virtual, address), "", b.spec.GetExternalNetwork()
	}
	switch {
	case inside && spec.GetPhysical() != nil:
		return nil, nil, problem.New(problem.Conflict, "address", "network %q is a physical network, which cannot have virtual IPs", name).WithRemedy("remove address")
	case len(virtual.GetAddresses()) > 0 && spec.GetPhysical() != nil:
		return nil, nil, problem.New(problem.Conflict, "virtual_addresses", "network %q is a physical network, which cannot have virtual IPs", name).WithRemedy("remove virtual_addresses")
	case floating.GetExternalNetwork() == "" && floating.GetAddress() != "":
		return nil, nil, problem.New(problem.Conflict, "address", "%s is not on network %q, which has no gateway", address, name).
			WithRemedy("use an address of the network, or set its gateway")
	case floating.GetExternalNetwork() == "":
		floating = nil
	}
	if spec.GetPhysical() != nil {
		virtual = nil
	}
	return virtual, floating, nil
}

// withAddress returns the fixed addresses of a virtual IP together with another.
func withAddress(virtual *berthv1.VirtualIP, address netip.Addr) []string {
	if slices.Contains(resource.FixedAddresses(virtual), address) {
		return virtual.GetAddresses()
	}
	return append(slices.Clip(virtual.GetAddresses()), address.String())
}

// checkAddresses returns an error if the FSM would refuse the address of the virtual IP or the floating IP.
func (b *balancer) checkAddresses(network string) error {
	virtual, floating, err := b.tenantSpecs(network)
	admission := func(kind resource.Definition) resource.Admission {
		return resource.Admission{State: b.view, Ref: kind.About().Ref(b.r.GetNamespace(), b.ownedName()), ByTenant: b.r.GetByTenant()}
	}
	if err == nil && virtual != nil {
		if err = resource.VirtualIP.Validate(virtual); err == nil {
			err = resource.VirtualIP.Admit(admission(resource.VirtualIP), virtual)
		}
	}
	if err == nil && floating != nil {
		err = resource.FloatingIP.Admit(admission(resource.FloatingIP), floating)
	}
	if err != nil && problem.From(err).Field == "addresses" {
		p, field := problem.From(err), "address"
		if len(b.spec.GetVirtualAddresses()) > 0 {
			field = "virtual_addresses"
		}
		return problem.New(p.Kind, field, "%s", p.Reason).WithRemedy("%s", p.Remedy)
	}
	return err
}

// syncAddresses creates, changes or deletes the virtual IP and the floating IP.
func (b *balancer) syncAddresses(ctx context.Context, l controllers.Leader, network string) error {
	virtual, floating, err := b.tenantSpecs(network)
	if err != nil {
		return err
	}
	var errs [2]error
	if virtual != nil {
		errs[0] = owned.SetResource(ctx, l, b.r, resource.VirtualIP, b.ownedName(), virtual)
	} else {
		errs[0] = owned.DeleteResource(ctx, l, b.r, resource.VirtualIP, b.ownedName())
	}
	if floating != nil {
		errs[1] = owned.SetResource(ctx, l, b.r, resource.FloatingIP, b.ownedName(), floating)
	} else {
		errs[1] = owned.DeleteResource(ctx, l, b.r, resource.FloatingIP, b.ownedName())
	}
	if errors.As(errs[0], new(controllers.Waiting)) {
		return cmp.Or(errs[1], errs[0])
	}
	return cmp.Or(errs[0], errs[1])
}

// tenantAddresses returns the floating IP, and then the virtual IP.
func (b *balancer) tenantAddresses() (addresses []string) {
	if public := b.owned(resource.FloatingIP).GetStatus().GetDetails().GetFields()["address"].GetStringValue(); public != "" {
		addresses = append(addresses, public)
	}
	_, virtual := b.owned(resource.VirtualIP).VirtualAddresses()
	for _, a := range virtual {
		addresses = append(addresses, a.String())
	}
	return addresses
}

// addressProblem describes why the virtual IP or the floating IP is not ready, or returns "".
func (b *balancer) addressProblem() string {
	for _, kind := range []resource.Definition{resource.FloatingIP, resource.VirtualIP} {
		if r := b.owned(kind); r != nil && !r.Ready() {
			return r.GetKind() + ": " + cmp.Or(r.GetStatus().GetReason(), "assigning an address")
		}
	}
	return ""
}
