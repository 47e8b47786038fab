package network

import (
	"cmp"
	"errors"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NICs returns a VM's interfaces. The default is one interface in mode "user".
func NICs(c *berthv1.QemuConfig) []*berthv1.QemuNic {
	if len(c.GetNics()) == 0 {
		return []*berthv1.QemuNic{{Name: "default", Mode: "user", Model: "virtio", Link: new(true)}}
	}
	return c.GetNics()
}

// HasRouter reports whether an interface connects to a NAT router that the agent has created. Without one,
// mode "user" is QEMU's user-mode network.
func HasRouter(t *drivers.Task, n *berthv1.QemuNic) bool {
	return t.Network.Namespace != "" && cmp.Or(n.GetMode(), "user") == "user"
}

// wireName returns the name of the veth that leads from the tap to the router.
func (t *Tap) wireName() string { return t.name + "w" }

// createRouted creates the tap and connects it to the router. The tap stays in the host's namespace, where QEMU
// opens it, and its frames are redirected to a veth before the host's network stack sees them.
func (t *Tap) createRouted() error {
	tap, err := t.add()
	if err != nil {
		return err
	}
	wire, err := t.addWire()
	if err == nil {
		err = errors.Join(redirect(tap, wire), redirect(wire, tap), netlink.LinkSetAlias(tap, t.taskID))
	}
	if err == nil {
		err = errors.Join(setUpSilently(wire), setUpSilently(tap))
	}
	if err != nil {
		return problem.New(problem.Unavailable, t.field, "connecting interface %s to its NAT router: %w", t.name, err)
	}
	return nil
}

// addWire creates a veth whose other end is on the router's bridge.
func (t *Tap) addWire() (netlink.Link, error) {
	ns, err := netns.GetFromPath(t.router)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	router, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	defer router.Close()
	wire := netlink.NewVeth(netlink.NewLinkAttrs())
	wire.Name, wire.PeerName, wire.PeerNamespace = t.wireName(), t.wireName(), netlink.NsFd(ns)
	if err := netlink.LinkAdd(wire); err != nil {
		return nil, err
	}
	bridge, bridgeErr := router.LinkByName(nodenet.NATBridge)
	port, portErr := router.LinkByName(wire.PeerName)
	if err := errors.Join(bridgeErr, portErr); err != nil {
		return nil, err
	}
	// The interfaces of a guest all have the same address, and must not see each other.
	return wire, errors.Join(router.LinkSetMaster(port, bridge), router.LinkSetIsolated(port, true), router.LinkSetUp(port))
}

// setUpSilently sets an interface up without the IPv6 packets that the host would send on it.
func setUpSilently(link netlink.Link) error {
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+link.Attrs().Name+"/disable_ipv6", []byte("1"), 0) // missing without IPv6
	return netlink.LinkSetUp(link)
}
