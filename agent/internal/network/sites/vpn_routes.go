package sites

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// route probes the kernel. Its ESP needs routes that lead to the policies. The userspace one adds its own.
func (t *tunnel) route(a *appliance, spec *berthv1.VPN) error {
	if t.datapath == "" {
		if err := a.ns.Do(func() error {
			t.datapath = map[bool]string{true: "kernel", false: "userspace"}[hasKernelESP()]
			return nil
		}); err != nil {
			return err
		}
	}
	routes := map[netip.Prefix]nextHop{}
	for _, text := range spec.GetRemoteSubnets() {
		if to, err := tenantnet.ParsePrefix(text); err == nil && t.datapath == "kernel" {
			routes[to] = nextHop{device: outsideDevice, source: a.sourceFor(to)}
		}
	}
	return a.setRoutes(engineRoutes, routes)
}

// sourceFor returns the source of ICMP errors for a remote subnet. The tunnel carries only those from a local subnet.
func (a *appliance) sourceFor(remote netip.Prefix) netip.Addr {
	for _, text := range a.layout.GetLoopback() {
		if own, err := netip.ParseAddr(text); err == nil && own.Is4() == remote.Addr().Is4() {
			return own
		}
	}
	return netip.Addr{}
}

// holdResolvers puts the resolvers' addresses on the loopback interface, and removes former ones. Unlike a
// change of Appliance.loopback, that does not interrupt the tunnel.
func (a *appliance) holdResolvers() error {
	wanted := slices.Clone(a.layout.GetLoopback())
	for _, r := range a.layout.GetResolvers() {
		for _, text := range r.GetAddresses() {
			address, _, _ := strings.Cut(text, "/")
			wanted = append(wanted, address)
		}
	}
	return a.ns.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		held, errs := netlink.AddrList(lo, netlink.FAMILY_ALL)
		for _, address := range held {
			if !address.IP.IsLoopback() && !slices.Contains(wanted, address.IP.String()) {
				errs = errors.Join(errs, netlink.AddrDel(lo, &address))
			}
			wanted = slices.DeleteFunc(wanted, func(text string) bool { return text == address.IP.String() })
		}
		return errors.Join(errs, addLoopback(wanted))
	})
}
