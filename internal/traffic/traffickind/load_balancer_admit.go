package traffickind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// These functions read resources of other kinds, so literals would be initialization cycles.
func init() {
	LoadBalancer.Admit, LoadBalancer.AdmitStatus = admitLoadBalancer, admitAnnounced
	AddressPool.Admit, AddressPool.HeldBy = admitAddressPool, implicitHolders
}

func admitLoadBalancer(a resource.Admission, lb *berthv1.LoadBalancer) error {
	return cmp.Or(admitHosts(a, lb), admitFixedBackends(a, lb), networkkind.AdmitGateway(a, "external_network", lb.GetExternalNetwork()), admitPoolUse(a, lb), admitTLS(a, lb))
}

// admitHosts refuses hosts that the namespace may not use, or that overlap another namespace's.
func admitHosts(a resource.Admission, lb *berthv1.LoadBalancer) error {
	namespace := a.Ref.GetNamespace()
	domains := securitykind.LimitsFor(a.Resource, namespace, a.ByTenant).GetDomains()
	var hosts, fields []string
	for _, l := range lb.GetListeners() {
		for i, r := range l.GetRoutes() {
			host, field := r.GetHost(), fmt.Sprintf("listeners[%s].routes[%d].host", l.GetName(), i)
			within := func(domain string) bool { return domain == "all" || strings.HasSuffix("."+host, "."+domain) }
			switch {
			case host == "" || slices.Contains(hosts, host):
				continue
			case within("berth") && (host == namespace+".berth" || !within(namespace+".berth")):
				return resource.Invalid(field, "%q is reserved for the cluster's DNS", host).WithRemedy("use a name that ends in .%s.berth, or another domain", namespace)
			case len(domains) > 0 && !slices.ContainsFunc(domains, within):
				return problem.New(problem.Denied, field, "namespace %q allows only hosts in %s, not %q", namespace, strings.Join(domains, ", "), host).
					WithRemedy("change the host, or ask an operator to change the namespace's limits")
			case isWildcard(host) && strings.Count(host, ".") == 1 && a.ByTenant:
				return a.OperatorOnly(field, "a wildcard for a top-level domain")
			}
			hosts, fields = append(hosts, host), append(fields, field)
		}
	}
	for other := range a.Resources(a.Ref.GetKind(), "") {
		if other.GetNamespace() == namespace {
			continue
		}
		for _, taken := range storedHosts(other) {
			// The error names only the caller's own host.
			if i := slices.IndexFunc(hosts, func(host string) bool { return HostCovers(host, taken) || HostCovers(taken, host) }); i >= 0 {
				return resource.Conflict(fields[i], "host %q overlaps a host of %s", hosts[i], a.Describe(other)).WithRemedy("choose another host")
			}
		}
	}
	return nil
}

// storedHosts reads the routes' hosts of a stored spec. It is much cheaper than decoding the spec.
func storedHosts(r *berthv1.Resource) (hosts []string) {
	for _, l := range r.GetSpec().GetFields()["listeners"].GetListValue().GetValues() {
		for _, route := range l.GetStructValue().GetFields()["routes"].GetListValue().GetValues() {
			if host := route.GetStructValue().GetFields()["host"].GetStringValue(); host != "" {
				hosts = append(hosts, host)
			}
		}
	}
	return hosts
}

// admitFixedBackends confines a tenant's fixed addresses to the tenant network that the spec names.
func admitFixedBackends(a resource.Admission, lb *berthv1.LoadBalancer) error {
	network := a.Resource(networkkind.Network.Ref(a.Ref.GetNamespace(), lb.GetNetwork()))
	if !a.ByTenant || lb.GetNetwork() != "" && network == nil { // only a dry run may precede the network
		return nil
	}
	subnets := networkkind.Prefixes(networkkind.Network.Spec(network).GetSubnets())
	for _, l := range lb.GetListeners() {
		for i, r := range l.GetRoutes() {
			for k, b := range r.GetBackends() {
				for _, text := range b.GetAddresses() {
					if address, _ := netip.ParseAddrPort(text); !networkkind.IsHost(subnets, address.Addr()) {
						return problem.New(problem.Denied, fmt.Sprintf("listeners[%s].routes[%d].backends[%d].addresses", l.GetName(), i, k),
							"%s is outside the load balancer's tenant network, which needs the capability cluster-write", text).
							WithRemedy("route to a service, set network, or ask an operator to apply it")
					}
				}
			}
		}
	}
	return nil
}

// admitPoolUse checks the pool that a spec names, and a fixed address in that pool or the default one.
func admitPoolUse(a resource.Admission, lb *berthv1.LoadBalancer) error {
	address, _ := tenantnet.ParseAddress(lb.GetAddress())
	second, _ := tenantnet.ParseAddress(lb.GetIpv6Address())
	name := lb.GetAddressPool()
	if name == "" && cmp.Or(lb.GetNetwork(), lb.GetExternalNetwork()) == "" &&
		PoolContains(AddressPool.Spec(a.Resource(AddressPool.Ref("", DefaultAddressPool))), cmp.Or(address, second)) {
		name = DefaultAddressPool
	}
	if a.Resource(AddressPool.Ref("", name)) == nil {
		return nil
	}
	if err := CheckPoolUse(a, name, "address", address); err != nil || !second.IsValid() {
		return err
	}
	return CheckPoolUse(a, name, "ipv6_address", second)
}

// admitAnnounced guarantees that concurrent reconciliations and writes never grant an address twice.
func admitAnnounced(a resource.Admission, status *berthv1.ResourceStatus) error {
	pool, addresses := announced(&berthv1.Resource{Status: status})
	oldPool, old := announced(a.Resource(a.Ref))
	for _, address := range addresses {
		if pool == oldPool && slices.Contains(old, address) {
			continue
		}
		if err := CheckPoolUse(a, pool, "address", address); err != nil {
			return err
		}
	}
	return nil
}
