package network

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// resolveTimeout limits the wait for ARP and neighbor discovery.
	resolveTimeout = 1500 * time.Millisecond
	// maxCandidates limits the addresses that a guest can make the node resolve.
	maxCandidates = 16
)

// Guest is a VM's interface on a bridge.
type Guest struct {
	Tap string
	MAC net.HardwareAddr
	// Addresses are those that the guest may have. They are not trusted.
	Addresses []netip.Addr
	// Discover adds the IPv6 link-local address of MAC, and the addresses that the node has seen with MAC.
	Discover bool
}

// Dial connects to a port of the guest. It uses only an address that the node resolves to the guest's MAC address,
// and only while the bridge has not learned that MAC address on another port.
func (g Guest) Dial(ctx context.Context, port uint16) (net.Conn, error) {
	tap, err := netlink.LinkByName(g.Tap)
	if err != nil {
		return nil, problem.New(problem.Unavailable, "", "finding interface %s: %w", g.Tap, err)
	}
	bridge, err := netlink.LinkByIndex(tap.Attrs().MasterIndex)
	if err != nil {
		return nil, problem.New(problem.Unavailable, "", "finding the bridge of interface %s: %w", g.Tap, err)
	}
	name := bridge.Attrs().Name
	err = problem.New(problem.Unavailable, "", "the VM has no address that its node can reach on bridge %s", name)
	if g.Discover {
		err = problem.From(err).WithRemedy("wait until it has booted; the node needs an address in the guest's subnet, and the guest needs qemu-guest-agent")
	}
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), name) })
		return errors.Join(controlErr, err)
	}}
	for _, address := range g.resolve(ctx, tap, g.candidates(bridge)) {
		target := address
		if address.Is6() && address.IsLinkLocalUnicast() {
			target = address.WithZone(name)
		}
		conn, dialErr := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(target, port).String())
		if dialErr != nil {
			err = problem.New(problem.Unavailable, "port", "connecting to port %d of the VM: %w", port, dialErr)
			continue
		}
		if slices.Contains(g.resolved(tap), address) {
			return conn, nil
		}
		_ = conn.Close() // the address has moved during the handshake
	}
	return nil, err
}

// candidates returns the guest's possible addresses that the node reaches on the bridge without a router.
func (g Guest) candidates(bridge netlink.Link) []netip.Addr {
	all := slices.Clone(g.Addresses[:min(len(g.Addresses), maxCandidates)])
	if m := g.MAC; g.Discover && len(m) == 6 {
		all = append(all, neighbors(bridge.Attrs().Index, m)...)
		all = append(all, netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]}))
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(address netip.Addr) bool {
		options := &netlink.RouteGetOptions{}
		if address.Is6() && address.IsLinkLocalUnicast() {
			options.OifIndex = bridge.Attrs().Index
		}
		routes, _ := netlink.RouteGetWithOptions(address.AsSlice(), options)
		return len(routes) != 1 || routes[0].Type != unix.RTN_UNICAST || routes[0].Gw != nil || routes[0].Via != nil || routes[0].LinkIndex != bridge.Attrs().Index
	})
}

// resolve returns the candidates that belong to the guest, as soon as there is one. It sends no IP packets to them.
func (g Guest) resolve(ctx context.Context, tap netlink.Link, candidates []netip.Addr) []netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for asked := false; len(candidates) > 0; asked = true {
		if found := slices.DeleteFunc(g.resolved(tap), func(a netip.Addr) bool { return !slices.Contains(candidates, a) }); len(found) > 0 {
			slices.SortFunc(found, netip.Addr.Compare)
			return found
		}
		if !asked {
			solicit(tap.Attrs().MasterIndex, candidates)
		}
		if delay.Sleep(ctx, 20*time.Millisecond) != nil {
			break
		}
	}
	return nil
}

// solicit makes the kernel resolve addresses, or confirm their stale entries. It skips static entries, which the
// request would make dynamic.
func solicit(bridge int, addresses []netip.Addr) {
	entries, _ := netlink.NeighList(bridge, netlink.FAMILY_ALL)
	for _, address := range addresses {
		ip := net.IP(address.AsSlice())
		if !slices.ContainsFunc(entries, func(e netlink.Neigh) bool { return e.IP.Equal(ip) && e.State&(unix.NUD_PERMANENT|unix.NUD_NOARP) != 0 }) {
			_ = netlink.NeighSet(&netlink.Neigh{LinkIndex: bridge, IP: ip, Flags: netlink.NTF_USE}) // the address then stays unresolved
		}
	}
}

// resolved returns the addresses whose packets the node sends to the guest. A MAC address that the bridge has not
// learned on any port counts, because the entry of an idle guest expires and the bridge then floods.
func (g Guest) resolved(tap netlink.Link) []netip.Addr {
	learned, err := netlink.NeighList(0, unix.AF_BRIDGE)
	if err != nil || slices.ContainsFunc(learned, func(e netlink.Neigh) bool {
		return slices.Equal(e.HardwareAddr, g.MAC) && e.MasterIndex == tap.Attrs().MasterIndex && e.LinkIndex != tap.Attrs().Index
	}) {
		return nil
	}
	return neighbors(tap.Attrs().MasterIndex, g.MAC)
}

// neighbors returns the addresses on a link that the node has resolved to mac.
func neighbors(link int, mac net.HardwareAddr) (addresses []netip.Addr) {
	entries, _ := netlink.NeighList(link, netlink.FAMILY_ALL)
	for _, e := range entries {
		if address, ok := netip.AddrFromSlice(e.IP); ok && slices.Equal(e.HardwareAddr, mac) {
			addresses = append(addresses, address.Unmap())
		}
	}
	return addresses
}
