package network

import (
	"errors"
	"net"
	"runtime"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestTapLeavesBridgeUnchanged(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread and its namespace exit with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("cannot create a network namespace: %v", err)
	}
	mac := net.HardwareAddr{0xfe, 0xff, 0, 0, 0, 1}
	mtus := map[string]int{"jumbo": 9000, "small": 1400}
	for name, mtu := range mtus {
		bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}}
		uplink := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name + "0", MTU: mtu, HardwareAddr: mac}, PeerName: name + "1"}
		if err := errors.Join(netlink.LinkAdd(bridge), netlink.LinkAdd(uplink), netlink.LinkSetMaster(uplink, bridge)); err != nil {
			t.Fatal(err)
		}
	}
	check := func(name string, mtu int, mac net.HardwareAddr) {
		t.Helper()
		link, err := netlink.LinkByName(name)
		if err != nil {
			t.Fatal(err)
		}
		if a := link.Attrs(); a.MTU != mtu || a.HardwareAddr.String() != mac.String() {
			t.Errorf("%s has MTU %d and address %s, want %d and %s", name, a.MTU, a.HardwareAddr, mtu, mac)
		}
	}
	nic := &Tap{name: "tap0", rateMbit: 10}
	attach := nic.Create
	for _, nic.bridge = range []string{"jumbo", "small", "jumbo"} {
		if err := attach(); err != nil {
			t.Fatal(err)
		}
		attach = nic.Update
		check(nic.name, mtus[nic.bridge], tapMAC)
		for name, mtu := range mtus {
			check(name, mtu, mac)
		}
	}
}
