package network

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/problem"
)

// guestServer serves DHCP and DNS on the bridge while VMs are attached to it.
type guestServer struct {
	leases sync.Map // allocation ID to *lease

	mu    sync.Mutex
	stops []func() // stop functions of the running listeners
}

// lease is the network configuration of one VM.
type lease struct {
	address  netip.Prefix
	hostname string
	conf     resolvConf
	endpoint endpoint
	// mayQuery is set for a VM on the bridge.
	mayQuery func(server netip.AddrPort) bool
}

// allowedEndpoint returns the endpoint without the name servers that the guest may not reach. A running VM may get
// enforce_egress, or lose an exception, after checkNameServers has accepted them.
func (l *lease) allowedEndpoint() *endpoint {
	e := l.endpoint
	e.Servers = slices.DeleteFunc(slices.Clone(e.Servers), func(s netip.AddrPort) bool { return !l.mayQuery(s) })
	return &e
}

// serveGuest serves DHCP and DNS to a VM, and takes its DNS over from an earlier standby process.
func (h *Hook) serveGuest(t *hook.Task, a *attachment) error {
	l := &lease{address: a.Network.Addresses[0], hostname: a.Network.Hostname, conf: resolvConfFor(t, a), endpoint: endpointOf(t, a)}
	l.mayQuery = func(server netip.AddrPort) bool { return h.confinement.mayQuery(t, a, server) }
	if h.names != nil {
		l.conf.servers = []netip.AddrPort{l.endpoint.Address}
	}
	if err := h.guests.add(t.ID, l, a.Bridge, h.names); err != nil {
		return err
	}
	if e := l.allowedEndpoint(); !h.standby.has(t.ID, *e) {
		revokePermits(a.dir)
		if h.names != nil {
			h.addStandby(t, *e)
		}
	}
	return nil
}

func (g *guestServer) add(allocID string, l *lease, b *bridge, names *dns.Server) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.leases.Store(allocID, l)
	if g.stops != nil {
		return nil
	}
	stop, err := serveDHCP(segment{b.Name, b.gateway(), b.mtu()}, g.leaseOf)
	if err == nil && names != nil {
		g.stops = append(g.stops, stop)
		stop, err = l.endpoint.listen(names, g.endpointAt)
	}
	if err != nil {
		g.stopListeners()
		return problem.New(problem.Unavailable, "", "serving DHCP and DNS on %s: %w", b.Name, err).
			WithRemedy("bind other DHCP and DNS servers to their own interfaces")
	}
	g.stops = append(g.stops, stop)
	return nil
}

func (g *guestServer) remove(allocID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.leases.Delete(allocID)
	for range g.leases.Range {
		return // another VM needs the listeners
	}
	g.stopListeners()
}

func (g *guestServer) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopListeners()
}

func (g *guestServer) stopListeners() {
	for _, stop := range g.stops {
		stop()
	}
	g.stops = nil
}

// leaseOf returns the lease for a MAC address, or nil. It finds the bridge port on which the
// address was learned. The port's alias identifies the task.
func (g *guestServer) leaseOf(mac net.HardwareAddr) *lease {
	entries, _ := netlink.NeighList(0, unix.AF_BRIDGE) // on error, the client retransmits its request
	for _, e := range entries {
		if !slices.Equal(e.HardwareAddr, mac) {
			continue
		}
		if port, err := netlink.LinkByIndex(e.LinkIndex); err == nil {
			allocID, _, _ := strings.Cut(port.Attrs().Alias, "/")
			if l, ok := g.leases.Load(allocID); ok {
				return l.(*lease)
			}
		}
	}
	return nil
}

// endpointAt returns the endpoint of the VM with an address, or nil.
func (g *guestServer) endpointAt(client netip.Addr) *endpoint {
	for _, v := range g.leases.Range {
		if l := v.(*lease); l.address.Addr() == client {
			return l.allowedEndpoint()
		}
	}
	return nil
}
