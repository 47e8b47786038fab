package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestDialReachesOnlyTheGuest(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread and its namespace exit with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("cannot create a network namespace: %v", err)
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	node, err := os.Open("/proc/thread-self/ns/net")
	must(err)
	defer node.Close()
	ip := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }
	mac := func(n byte) net.HardwareAddr { return net.HardwareAddr{2, 0, 0, 0, 0, n} }
	// listen adds the address ip(n) to a link of the current namespace, and listens there.
	listen := func(link netlink.Link, n byte) {
		must(netlink.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: ip(n).AsSlice(), Mask: net.CIDRMask(24, 32)}}), netlink.LinkSetUp(link))
		l, err := net.Listen("tcp4", netip.AddrPortFrom(ip(n), 22).String())
		must(err)
		t.Cleanup(func() { l.Close() })
	}
	bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "lan"}}
	must(netlink.LinkAdd(bridge))
	listen(bridge, 1)
	for _, n := range []byte{2, 3} { // the guest and its neighbor
		must(unix.Unshare(unix.CLONE_NEWNET))
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.HardwareAddr, veth.PeerName, veth.PeerNamespace = "eth0", mac(n), fmt.Sprint("tap", n), netlink.NsFd(node.Fd())
		must(netlink.LinkAdd(veth))
		listen(veth, n)
		must(unix.Setns(int(node.Fd()), unix.CLONE_NEWNET))
		tap, err := netlink.LinkByName(veth.PeerName)
		must(err)
		must(netlink.LinkSetMaster(tap, bridge), netlink.LinkSetUp(tap))
	}
	reached := func(g Guest, attempts int) string {
		for range attempts {
			if conn, err := g.Dial(t.Context(), 22); err == nil {
				defer conn.Close()
				return conn.RemoteAddr().String()
			}
		}
		return ""
	}
	const whileLinksComeUp = 10
	if got := reached(Guest{Tap: "tap2", MAC: mac(2), Addresses: []netip.Addr{ip(1), ip(2), ip(3)}}, whileLinksComeUp); got != "192.0.2.2:22" {
		t.Errorf("the guest: reached %q", got)
	}
	if got := reached(Guest{Tap: "tap3", MAC: mac(3), Addresses: []netip.Addr{ip(3)}}, whileLinksComeUp); got != "192.0.2.3:22" {
		t.Errorf("the neighbor: reached %q", got)
	}
	for name, g := range map[string]Guest{
		"claims the addresses of the node and the neighbor": {Tap: "tap2", MAC: mac(2), Addresses: []netip.Addr{ip(1), ip(3)}},
		"has the neighbor's MAC address":                    {Tap: "tap2", MAC: mac(3), Addresses: []netip.Addr{ip(3)}},
	} {
		if got := reached(g, 1); got != "" {
			t.Errorf("a guest that %s: reached %s", name, got)
		}
	}
}
