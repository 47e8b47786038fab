package sites

import (
	"net/netip"
	"strings"

	"github.com/berthd/berth/internal/network/tenantnet"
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

// holdResolvers adds the resolvers' addresses to the loopback device. Changing Appliance.loopback instead would
// interrupt the tunnel.
func (a *appliance) holdResolvers() error {
	var wanted []string
	for _, r := range a.layout.GetResolvers() {
		for _, text := range r.GetAddresses() {
			address, _, _ := strings.Cut(text, "/")
			wanted = append(wanted, address)
		}
	}
	return a.holdAddresses(wanted...)
}
