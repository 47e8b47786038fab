// Package network manages the host side of a VM's network interfaces for the qemu driver: taps on
// bridges, their rate limits, and the MAC addresses of SR-IOV virtual functions. It keeps no state:
// the driver records interface names before they are created, so that it can clean up after a crash.
package network

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Tap is the host side of a VM's interface on a bridge or behind NAT.
type Tap struct {
	NIC          string // the interface's name in the config
	name, bridge string
	taskID       string // the tap's alias, by which the agent's DHCP server identifies the VM
	field        string // the config field that errors refer to
	router       string // the network namespace of the NAT router, which replaces bridge
	multiQueue   bool
	rateMbit     uint32
}

// Taps returns the taps of a VM's interfaces that are bridged, or have a NAT router.
func Taps(t *drivers.Task, c *berthv1.QemuConfig, m *machine.Machine) []Tap {
	var taps []Tap
	for i, n := range NICs(c) {
		if HasRouter(t, n) {
			taps = append(taps, Tap{
				NIC: n.GetName(), name: nodenet.TapName(t.ID, n.GetName()), router: t.Network.Namespace, field: fmt.Sprintf("config.nic[%d].mode", i), taskID: t.ID,
			})
		} else if n.GetMode() == "bridge" {
			taps = append(taps, Tap{
				NIC: n.GetName(), name: nodenet.TapName(t.ID, n.GetName()), bridge: cmp.Or(n.GetBridge(), t.Network.Bridge), field: fmt.Sprintf("config.nic[%d].bridge", i),
				multiQueue: m.Queues(n.GetName()) > 1, rateMbit: n.GetRateMbit(), taskID: t.ID,
			})
		}
	}
	return taps
}

// Create creates the tap and attaches it to its bridge. QEMU opens it by name.
func (t *Tap) Create() error {
	if t.router != "" {
		return t.createRouted()
	}
	bridge, err := t.findBridge()
	if err != nil {
		return err
	}
	link, err := t.add()
	if err != nil {
		return err
	}
	if err := errors.Join(netlink.LinkSetAlias(link, t.taskID), attachTap(link, bridge), netlink.LinkSetUp(link)); err != nil {
		return problem.New(problem.Unavailable, t.field, "attaching interface %s to bridge %s: %w", t.name, t.bridge, err)
	}
	if err := t.limitRate(link); err != nil {
		return problem.New(problem.Unavailable, t.field, "limiting the rate of interface %s: %w", t.name, err)
	}
	return nil
}

// add creates the tap without connecting it.
func (t *Tap) add() (netlink.Link, error) {
	link := &netlink.Tuntap{
		LinkAttrs: netlink.LinkAttrs{Name: t.name}, Mode: netlink.TUNTAP_MODE_TAP,
		Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR,
	}
	if t.multiQueue {
		link.Flags |= netlink.TUNTAP_MULTI_QUEUE
	} else {
		link.Flags |= netlink.TUNTAP_ONE_QUEUE
	}
	if err := netlink.LinkAdd(link); err != nil {
		return nil, problem.New(problem.Unavailable, t.field, "creating interface %s: %w", t.name, err)
	}
	for _, f := range link.Fds {
		_ = f.Close() // the tap is persistent, and QEMU reopens it
	}
	return link, nil
}

// Same reports whether o is the same interface, with the same bridge and rate limit.
func (t *Tap) Same(o Tap) bool {
	return t.NIC == o.NIC && t.bridge == o.bridge && t.rateMbit == o.rateMbit
}

// Update moves a tap that QEMU has open to its bridge and applies its rate limit.
func (t *Tap) Update() error {
	if t.router != "" {
		return nil // nothing about it can change
	}
	link, err := netlink.LinkByName(t.name)
	if err != nil {
		return problem.New(problem.Unavailable, t.field, "interface %s no longer exists on the node: %w", t.name, err)
	}
	bridge, err := t.findBridge()
	if err != nil {
		return err
	}
	if link.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := attachTap(link, bridge); err != nil {
			return problem.New(problem.Unavailable, t.field, "attaching interface %s to bridge %s: %w", t.name, t.bridge, err)
		}
	}
	if err := errors.Join(t.removeRateLimit(link), t.limitRate(link)); err != nil {
		return problem.New(problem.Unavailable, t.field, "limiting the rate of interface %s: %w", t.name, err)
	}
	return nil
}

// tapMAC is the address of the host side of every tap. A bridge without a fixed address takes
// the lowest one among its ports, so taps use the highest unicast address.
var tapMAC = net.HardwareAddr{0xfe, 0xff, 0xff, 0xff, 0xff, 0xff}

// attachTap adds a tap to a bridge without changing the bridge's MTU or MAC address.
// netlink.LinkAdd ignores both attributes for taps.
func attachTap(link, bridge netlink.Link) error {
	mtu := bridge.Attrs().MTU
	// Detach first, so that the previous bridge does not adopt the new MTU.
	if err := netlink.LinkSetNoMaster(link); err != nil {
		return err
	}
	if err := errors.Join(netlink.LinkSetMTU(link, mtu), netlink.LinkSetHardwareAddr(link, tapMAC)); err != nil {
		return err
	}
	link.Attrs().MTU = mtu
	return netlink.LinkSetMaster(link, bridge)
}

// findBridge looks up the tap's bridge.
func (t *Tap) findBridge() (netlink.Link, error) {
	bridge, err := netlink.LinkByName(t.bridge)
	if err != nil || bridge.Type() != "bridge" {
		return nil, problem.New(problem.Unavailable, t.field, "the node has no bridge %q", t.bridge).
			WithRemedy("create it on the node, or constrain the job to nodes that have it")
	}
	return bridge, nil
}

// Links returns the names of the host interfaces that Create creates.
func (t *Tap) Links() []string {
	if t.router != "" {
		return []string{t.name, t.wireName()}
	}
	if t.rateMbit > 0 {
		return []string{t.name, t.ifbName()}
	}
	return []string{t.name}
}

// RemoveLinks removes the named interfaces and ignores those that do not exist.
func RemoveLinks(names []string) error {
	var errs []error
	for _, name := range names {
		link, err := netlink.LinkByName(name)
		var missing netlink.LinkNotFoundError
		if errors.As(err, &missing) {
			continue
		}
		if err == nil {
			err = netlink.LinkDel(link)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// OpenTap opens a queue of an existing tap. header selects the virtio header, which offloads need.
func OpenTap(name string, header bool) (*os.File, error) {
	flags := uint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if header {
		flags |= unix.IFF_VNET_HDR
	}
	f, err := openTap(name, flags|unix.IFF_MULTI_QUEUE)
	if errors.Is(err, unix.EINVAL) { // the flag must be the one that the tap was created with
		return openTap(name, flags)
	}
	return f, err
}

func openTap(name string, flags uint16) (*os.File, error) {
	f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(flags)
		err = unix.IoctlIfreq(int(f.Fd()), unix.TUNSETIFF, request)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
