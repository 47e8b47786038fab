package network

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// firstRouteTable plus N is the routing table of ethN.
	firstRouteTable = 1000
	// rulePriority is the priority of the rules that select those tables. It precedes the main table's.
	rulePriority = 32000
)

// route sets the routes of the allocation's namespace. The first network of each address family
// provides the default route. With several networks, packets leave by the interface of their source
// address, because port security drops them on any other.
func (a *attachment) route() error {
	if a.isVM() {
		return nil
	}
	return a.namespace().Do(func() error {
		var rules []*netlink.Rule
		hasDefault := map[bool]bool{}
		for _, p := range a.Tenant.Ports {
			link, err := netlink.LinkByName(p.interfaceName())
			if err != nil {
				return err
			}
			for _, address := range p.Addresses {
				var routes []netlink.Route
				subnet, table := address.Masked(), firstRouteTable+p.Index
				anywhere, router := netip.PrefixFrom(address.Addr(), 0).Masked(), p.routerIn(subnet)
				if is4 := address.Addr().Is4(); router.IsValid() && !hasDefault[is4] {
					hasDefault[is4], routes = true, append(routes, netlink.Route{Dst: ipNet(anywhere), Gw: router.AsSlice()})
				}
				if len(a.Tenant.Ports) > 1 {
					rule := netlink.NewRule()
					rule.Priority, rule.Src, rule.IifName, rule.Table = rulePriority, ipNet(subnet), "lo", table // forwarded packets are exempt
					rules, routes = append(rules, rule), append(routes, netlink.Route{Dst: ipNet(subnet), Scope: netlink.SCOPE_LINK, Table: table})
					if router.IsValid() {
						routes = append(routes, netlink.Route{Dst: ipNet(anywhere), Gw: router.AsSlice(), Table: table})
					}
				}
				for _, r := range routes {
					r.LinkIndex = link.Attrs().Index
					if err := netlink.RouteReplace(&r); err != nil {
						return err
					}
				}
			}
		}
		return setRules(rules)
	})
}

// routerIn returns the port's router in a subnet, or the zero address.
func (p tenantPort) routerIn(subnet netip.Prefix) netip.Addr {
	for _, text := range p.Routers {
		if router, _ := netip.ParseAddr(text); subnet.Contains(router) {
			return router
		}
	}
	return netip.Addr{}
}

// setRules replaces the rules of rulePriority in the calling thread's namespace.
func setRules(wanted []*netlink.Rule) error {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		existing, _ := netlink.RuleList(family) // a kernel without policy routing has none
		for _, r := range existing {
			if r.Priority != rulePriority {
				continue
			}
			if i := slices.IndexFunc(wanted, func(w *netlink.Rule) bool { return w.Table == r.Table && w.Src.String() == r.Src.String() }); i >= 0 {
				wanted = slices.Delete(wanted, i, i+1)
			} else if err := netlink.RuleDel(&r); err != nil {
				return err
			}
		}
	}
	for _, r := range wanted {
		if err := netlink.RuleAdd(r); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
	}
	return nil
}
