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

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/network/uplink"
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
func attached(link netlink.Link, sw ovn.Switch) bool {
	if !sw.Netdev {
		return link.Attrs().MasterIndex != 0
	}
	sockets, socketsErr := os.ReadFile("/proc/thread-self/net/packet")
	files, filesErr := openFiles(sw.Forwarder().PID()) // lldpd and tcpdump have such sockets too
	if socketsErr != nil || filesErr != nil {
		return true // unknown, which is no reason to interrupt traffic
	}
	const ifaceColumn, inodeColumn = 4, 8
	for line := range strings.Lines(string(sockets)) {
		f := strings.Fields(line)
		if len(f) > inodeColumn && f[ifaceColumn] == strconv.Itoa(link.Attrs().Index) && files["socket:["+f[inodeColumn]+"]"] {
			return true
		}
	}
	return false
}

// openFiles returns the targets of a process's file descriptors.
func openFiles(pid int) (map[string]bool, error) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	entries, err := os.ReadDir(dir)
	files := map[string]bool{}
	for _, entry := range entries {
		target, err := os.Readlink(dir + entry.Name())
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
		files[target] = true
	}
	return files, err
}

// inKernelDatapath reports whether a device's master is Open vSwitch, rather than a Linux bridge or bond.
func inKernelDatapath(link netlink.Link) bool {
	if link.Attrs().MasterIndex == 0 {
		return false
	}
	master, err := netlink.LinkByIndex(link.Attrs().MasterIndex)
	return err != nil || master.Type() == "openvswitch" // an error is no reason to interrupt traffic
}

// needPort adds a device to a bridge of Berth. A network manager deletes and creates bonds and VLAN
// interfaces when it restarts, and Open vSwitch does not reopen a device, so such a port is replaced.
// A device can also return with its old index, for example from another network namespace.
func (l *layout) needPort(t *transaction, bridge string, link netlink.Link) {
	device, index := link.Attrs().Name, strconv.Itoa(link.Attrs().Index)
	opened := l.indexes[device]
	if opened == index && attached(link, l.sw) {
		return
	}
	if opened != "" {
		l.stale.add("--if-exists", "del-port", device)
	}
	l.bridgeOf[device], l.indexes[device] = bridge, index
	t.add("--may-exist", "add-port", bridge, device)
	t.add("set", "Interface", device, "external_ids:"+indexKey+"="+index)
}
