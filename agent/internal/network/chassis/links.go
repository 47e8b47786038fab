package chassis

import (
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/uplink"
)

// indexKey in an uplink's external_ids holds the index of the device that Open vSwitch has opened.
const indexKey = "berth-ifindex"

// Links returns the interfaces and bridges that the node's tunnels and physical networks use.
func (c *Chassis) Links() []uplink.Link {
	if links := c.links.Load(); links != nil {
		return *links
	}
	return nil
}

func (c *Chassis) storeLinks(l *layout) {
	var links []uplink.Link
	add := func(name, use string) {
		link := uplink.Link{Name: name, Use: use}
		if b := l.bridges[name]; b != nil {
			link.Ports = append([][]string{}, b.ports...)
		}
		links = append(links, link)
	}
	if c.tunnelDevice != "" {
		add(c.tunnelDevice, "tunnels")
	}
	for _, name := range slices.Sorted(maps.Keys(c.cfg.PhysicalNetworks)) {
		add(c.cfg.PhysicalNetworks[name], "physical network "+name)
	}
	c.links.Store(&links)
}

// hasCarrier reports whether any device is up. A bridge without devices, which is an empty list that is
// not nil, has no carrier to lose.
func hasCarrier(devices []string) bool {
	return devices != nil && len(devices) == 0 || slices.ContainsFunc(devices, func(device string) bool {
		link, err := netlink.LinkByName(device)
		return err == nil && link.Attrs().Flags&net.FlagUp != 0 && link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0
	})
}

// bringUp sets the devices of a physical network up, unless one has a carrier. Open vSwitch remembers
// its ports across a reboot but leaves them down, and network managers ignore unconfigured interfaces.
func bringUp(devices []string) error {
	if hasCarrier(devices) {
		return nil
	}
	for _, device := range devices {
		link, err := netlink.LinkByName(device)
		if err != nil {
			continue // a bridge of the host may have ports whose devices are gone
		}
		if err := setUpWithParent(link); err != nil {
			return fmt.Errorf("bringing up %s: %w", device, err)
		}
	}
	return nil
}

// setUpWithParent sets a link up, after the link on which it is stacked.
func setUpWithParent(link netlink.Link) error {
	attrs := link.Attrs()
	if stacked := link.Type() == "vlan" || link.Type() == "macvlan"; stacked && attrs.NetNsID < 0 {
		parent, err := netlink.LinkByIndex(attrs.ParentIndex)
		if err != nil {
			return err
		}
		if err := setUpWithParent(parent); err != nil {
			return err
		}
	}
	if attrs.Flags&net.FlagUp != 0 {
		return nil
	}
	return netlink.LinkSetUp(link)
}

// linkIndexes changes when the device of a physical network appears, disappears, is replaced or changes its master.
func (c *Chassis) linkIndexes() (indexes []int) {
	for _, device := range slices.Sorted(maps.Values(c.cfg.PhysicalNetworks)) {
		if link, err := netlink.LinkByName(device); err == nil {
			indexes = append(indexes, link.Attrs().Index, link.Attrs().MasterIndex)
		}
	}
	return indexes
}

// attached reports whether the datapath receives the packets of a port's device. The kernel datapath is the
// master of its devices, and the userspace datapath binds a packet socket to each.
func attached(link netlink.Link, netdev bool) bool {
	if !netdev {
		return link.Attrs().MasterIndex != 0
	}
	sockets, err := os.ReadFile("/proc/thread-self/net/packet")
	if err != nil {
		return true // unknown, which is no reason to interrupt traffic
	}
	const allProtocols = "0003"
	for line := range strings.Lines(string(sockets)) {
		// The columns start with sk, RefCnt, Type, Proto and Iface.
		if f := strings.Fields(line); len(f) > 4 && f[3] == allProtocols && f[4] == strconv.Itoa(link.Attrs().Index) {
			return true
		}
	}
	return false
}

// needPort adds a device to a bridge of Berth. A network manager deletes and creates bonds and VLAN
// interfaces when it restarts, and Open vSwitch does not reopen a device, so such a port is replaced.
// A device can also return with its old index, for example from another network namespace.
func (l *layout) needPort(t *transaction, bridge string, link netlink.Link) {
	device, index := link.Attrs().Name, strconv.Itoa(link.Attrs().Index)
	opened := l.indexes[device]
	if opened == index && attached(link, l.sw.Netdev) {
		return
	}
	if opened != "" {
		l.stale.add("--if-exists", "del-port", device)
	}
	l.bridgeOf[device], l.indexes[device] = bridge, index
	t.add("--may-exist", "add-port", bridge, device)
	t.add("set", "Interface", device, "external_ids:"+indexKey+"="+index)
}
