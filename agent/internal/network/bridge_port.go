package network

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// Most containers are on the bridge, and running the CNI plugins would double their start time. The hook therefore does
// the work of the plugins "bridge" and "host-local" itself, unless an allocation needs another plugin too. It keeps
// their files, so the plugins can add other allocations and still remove every one.

// connect adds the allocation to its bridge. The caller holds the bridge's lock.
func (a *attachment) connect() error {
	for i, subnet := range a.Bridge.Subnets {
		address, err := a.Bridge.reserve(a.id, i, subnet)
		if err != nil {
			return err
		}
		a.Network.Addresses = append(a.Network.Addresses, netip.PrefixFrom(address, subnet.Bits()))
		if address.Is6() {
			if err := enable("ipv6/conf/all/forwarding"); err != nil {
				return err
			}
		}
	}
	if err := a.addPort(); err != nil {
		return fmt.Errorf("connecting to bridge %s: %w", a.Bridge.Name, err)
	}
	return a.namespace().Do(func() error { return configureInterface(a.Network.Addresses) })
}

func (b *bridge) errFull() error {
	return problem.New(problem.Unavailable, "", "bridge %s has no free address in %v", b.Name, b.Subnets).
		WithRemedy("stop other allocations, or enlarge agent.network.subnet")
}

// reserve takes the next free address of the subnet with an index. It goes round, so that an address is reused late.
func (b *bridge) reserve(allocID string, index int, subnet netip.Prefix) (netip.Addr, error) {
	dir := filepath.Join(b.dir(), "berth")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return netip.Addr{}, err
	}
	lastFile, first := filepath.Join(dir, fmt.Sprint("last_reserved_ip.", index)), subnet.Addr().Next().Next()
	next := func(a netip.Addr) netip.Addr {
		if a = a.Next(); a.Less(first) || !subnet.Contains(a) || a.Is4() && !subnet.Contains(a.Next()) {
			return first
		}
		return a
	}
	text, _ := os.ReadFile(lastFile)
	last, _ := netip.ParseAddr(string(text))
	start := next(last)
	for a := start; ; {
		path := filepath.Join(dir, a.String())
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return a, errors.Join(os.WriteFile(path, []byte(allocID+"\r\n"+bridgeInterface), 0o600), os.WriteFile(lastFile, []byte(a.String()), 0o600))
		}
		if a = next(a); a == start {
			return netip.Addr{}, b.errFull()
		}
	}
}

// addPort creates the veth between the bridge and the allocation's namespace.
func (a *attachment) addPort() error {
	bridge, err := netlink.LinkByName(a.Bridge.Name)
	if err != nil {
		return err
	}
	ns, err := os.Open(a.Network.Namespace)
	if err != nil {
		return err
	}
	defer ns.Close()
	port := netlink.NewVeth(netlink.NewLinkAttrs())
	port.Name, port.MTU, port.MasterIndex = fmt.Sprintf("veth%.5x", sha256.Sum256([]byte(a.dir))), a.Bridge.mtu(), bridge.Attrs().Index
	port.PeerName, port.PeerNamespace = bridgeInterface, netlink.NsFd(ns.Fd())
	if err := errors.Join(removeLink(port.Name), netlink.LinkAdd(port)); err != nil {
		return err
	}
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+port.Name+"/accept_ra", []byte("0"), 0) // missing without IPv6
	return errors.Join(netlink.LinkSetHairpin(port, true), netlink.LinkSetUp(port))
}

// configureInterface sets the addresses and default routes of the calling thread's namespace.
func configureInterface(addresses []netip.Prefix) error {
	link, err := netlink.LinkByName(bridgeInterface)
	if err != nil {
		return err
	}
	// The announcements replace the neighbors' entries for an address's previous owner.
	for name, value := range map[string]string{"ipv4/conf/%s/arp_notify": "1", "ipv6/conf/%s/ndisc_notify": "1", "ipv6/conf/%s/accept_dad": "0"} {
		_ = os.WriteFile("/proc/sys/net/"+fmt.Sprintf(name, bridgeInterface), []byte(value), 0)
	}
	for _, p := range addresses {
		err = errors.Join(err, netlink.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}, Flags: unix.IFA_F_NODAD}))
	}
	err = errors.Join(err, netlink.LinkSetUp(link))
	for _, p := range addresses {
		err = errors.Join(err, netlink.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: p.Masked().Addr().Next().AsSlice()}))
	}
	return err
}
