package network

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// widenInterval is how often the routes are restored while a network has former subnets.
	widenInterval = 10 * time.Second
	// widenedRoutes marks the routes to widened subnets. iproute2 lists no program with this number.
	widenedRoutes netlink.RouteProtocol = 171
)

// RunWidening extends running allocations and DNS ports to widened subnets until ctx is cancelled.
func (h *Hook) RunWidening(ctx context.Context, cache *resources.Cache, log *slog.Logger) {
	resources.ForKind[*berthv1.TenantNetwork]{
		Kind: networkkind.Network, Name: "widening",
		Apply: func(_ context.Context, r *berthv1.Resource, spec *berthv1.TenantNetwork) (again time.Duration, _ error) {
			if r.GetGeneration() < 2 || r.GetStatus().GetObservedGeneration() != r.GetGeneration() {
				return 0, nil
			}
			former := tenantnet.Subnets(&berthv1.TenantNetwork{Subnets: resource.Details(r, &berthv1.TenantNetworkStatus{}).GetFormerSubnets()})
			if len(former) > 0 {
				again = widenInterval
			}
			return again, h.tenant.widen(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()}, tenantnet.Subnets(spec), former)
		},
		Remove: func(_ context.Context, key controller.Key) error {
			h.tenant.resolvers.widened.Delete(key)
			return nil
		},
		Existing: func(context.Context, func(controller.Key)) {}, // the routes end with their namespaces
	}.Controller(cache, log).Run(ctx)
}

// widen updates the node's users of a network.
func (n *tenantNetworks) widen(network controller.Key, subnets, former []tenantnet.Subnet) (errs error) {
	n.resolvers.widened.Store(network, subnets)
	n.resolvers.mu.Lock()
	endpoints := slices.Collect(maps.Values(n.resolvers.endpoints))
	n.resolvers.mu.Unlock()
	var dns netns.Namespace
	for _, e := range endpoints {
		for _, p := range e.Ports {
			if p.Tenant != network.Namespace || p.Network != network.Name || p.Device == "" {
				continue
			}
			dns = p.DNSNamespace
			wider := slices.DeleteFunc(slices.Clone(subnets), func(s tenantnet.Subnet) bool { return !slices.ContainsFunc(p.Addresses, s.Widens) })
			if e.Namespace != "" {
				errs = errors.Join(errs, e.Namespace.Do(func() error { return setOnLink(p.interfaceName(), wider, unix.RT_TABLE_MAIN, firstRouteTable+p.Index) }))
			}
		}
	}
	n.dnsMu.Lock()
	defer n.dnsMu.Unlock()
	if dns != "" && dns.Exists() {
		errs = errors.Join(errs, dns.Do(func() error { return widenDNS(subnets, former) }))
	}
	return errs
}

// setOnLink routes subnets to an interface of the calling thread's namespace. It removes the routes of earlier
// calls, because a widening can be reverted.
func setOnLink(name string, subnets []tenantnet.Subnet, tables ...int) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	// The metric keeps a route from replacing that of an address.
	route := netlink.Route{LinkIndex: link.Attrs().Index, Protocol: widenedRoutes, Scope: netlink.SCOPE_LINK, Priority: 1024}
	existing, errs := netlink.RouteListFiltered(netlink.FAMILY_ALL, &route, netlink.RT_FILTER_OIF|netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE) // in any table
	for _, old := range existing {
		if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Prefix.String() == old.Dst.String() }) {
			errs = errors.Join(errs, netlink.RouteDel(&old))
		}
	}
	for _, s := range subnets {
		for _, table := range tables {
			route.Dst, route.Table = ipNet(s.Prefix), table
			errs = errors.Join(errs, netlink.RouteReplace(&route))
		}
	}
	return errs
}

// widenDNS gives the DNS port in the calling thread's namespace its address in each subnet. It removes those of
// subnets that have no instance left, because their reserved addresses are now assigned to instances.
func widenDNS(subnets, former []tenantnet.Subnet) error {
	name := tenantPort{}.interfaceName()
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	addresses, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	errs := errors.Join(err, setOnLink(name, subnets, unix.RT_TABLE_MAIN))
	for _, address := range addresses {
		p, _ := netip.ParsePrefix(address.IPNet.String())
		at := slices.IndexFunc(subnets, func(s tenantnet.Subnet) bool { return s.Prefix.Contains(p.Addr()) })
		if at < 0 {
			continue
		}
		needed := !subnets[at].Widens(p)
		for _, s := range slices.Concat(subnets, former) {
			if subnets[at].Prefix.Contains(s.DNS) {
				// An interface has an IPv6 address only once, with its first prefix length.
				needed = needed || s.Interface(s.DNS) == p || s.DNS.Is6() && s.DNS == p.Addr()
				errs = errors.Join(errs, netlink.AddrReplace(link, &netlink.Addr{IPNet: ipNet(s.Interface(s.DNS)), Flags: unix.IFA_F_NODAD}))
			}
		}
		if !needed {
			errs = errors.Join(errs, netlink.AddrDel(link, &address))
		}
	}
	return errs
}

// subnetsOf returns the subnets whose addresses have names for a client on a port.
func (r *tenantResolvers) subnetsOf(p tenantPort) []netip.Prefix {
	all := slices.Clip(p.Addresses)
	if subnets, ok := r.widened.Load(controller.Key{Namespace: p.Tenant, Name: p.Network}); ok {
		for _, s := range subnets.([]tenantnet.Subnet) {
			all = append(all, s.Prefix)
		}
	}
	return all
}
