package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"unsafe"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/network/netns"
)

// create creates and configures the port's device, or completes an earlier attempt. The device is a
// veth pair that ends in ns, or a tap if ns is empty.
func (p tenantPort) create(ns netns.Namespace, userspace bool) error {
	link, err := netlink.LinkByName(p.Device)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		if err = p.addLink(ns); err == nil {
			link, err = netlink.LinkByName(p.Device)
		}
	}
	if err != nil {
		return err
	}
	if err := errors.Join(hideHost(p.Device), setMTU(link, p.MTU)); err != nil {
		return err
	}
	if err := netlink.LinkSetUp(link); err != nil || ns == "" {
		return err
	}
	return ns.Do(func() error { return p.configure(userspace) })
}

func (p tenantPort) addLink(ns netns.Namespace) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = p.Device
	if ns == "" {
		tap := &netlink.Tuntap{LinkAttrs: attrs, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR}
		tap.Flags |= netlink.TUNTAP_MULTI_QUEUE // only the driver knows the VM's hardware, and so its number of queues
		err := netlink.LinkAdd(tap)
		for _, f := range tap.Fds {
			_ = f.Close() // the tap is persistent, and QEMU reopens it
		}
		return err
	}
	target, err := os.Open(string(ns))
	if err != nil {
		return err
	}
	defer target.Close()
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerNamespace = p.interfaceName(), netlink.NsFd(target.Fd())
	if veth.PeerHardwareAddr, err = net.ParseMAC(p.MAC); err != nil {
		return err
	}
	return netlink.LinkAdd(veth)
}

// hideHost makes the host's own network stack ignore a device. The userspace datapath only copies
// packets, and a device that is not plugged has no datapath, so a workload could otherwise reach the
// host's addresses. On a device without addresses, any reverse-path filter drops all IPv4 senders.
func hideHost(device string) error {
	return errors.Join(setSysctl("ipv4", device, "rp_filter", "1"), setSysctl("ipv4", device, "arp_ignore", "8"),
		setSysctl("ipv4", device, "forwarding", "0"), setSysctl("ipv6", device, "disable_ipv6", "1"))
}

func setSysctl(family, device, name, value string) error {
	err := os.WriteFile("/proc/sys/net/"+family+"/conf/"+device+"/"+name, []byte(value), 0)
	if family == "ipv6" && errors.Is(err, fs.ErrNotExist) { // the kernel has no IPv6, or the MTU is too small for it
		return nil
	}
	return err
}

func setMTU(link netlink.Link, mtu uint32) error {
	if mtu == 0 || link.Attrs().MTU == int(mtu) {
		return nil
	}
	return netlink.LinkSetMTU(link, int(mtu))
}

// configure configures the veth pair's end in the calling thread's namespace. Addresses are
// granted, so router advertisements and duplicate address detection would only add delay.
func (p tenantPort) configure(userspace bool) error {
	name := p.interfaceName()
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	if err := errors.Join(setMTU(link, p.MTU), setSysctl("ipv6", name, "accept_ra", "0"), setSysctl("ipv6", name, "accept_dad", "0")); err != nil {
		return err
	}
	if userspace {
		if err := disableChecksumOffload(name); err != nil {
			return fmt.Errorf("turning off offloads: %w", err)
		}
	}
	for _, address := range p.Addresses {
		if address.Addr().Is6() {
			_ = setSysctl("ipv6", name, "disable_ipv6", "0") // AddrReplace reports a failure
		}
		if err := netlink.AddrReplace(link, &netlink.Addr{IPNet: ipNet(address), Flags: unix.IFA_F_NODAD}); err != nil {
			return fmt.Errorf("adding address %s: %w", address, err)
		}
	}
	return netlink.LinkSetUp(link)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// disableChecksumOffload is "ethtool -K NAME tx off", which also turns off segmentation offload.
func disableChecksumOffload(name string) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request := struct { // struct ifreq with a struct ethtool_value
		name  [unix.IFNAMSIZ]byte
		value *[2]uint32
		_     [24]byte
	}{value: &[2]uint32{unix.ETHTOOL_STXCSUM, 0}}
	copy(request.name[:], name)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request))); errno != 0 {
		return errno
	}
	return nil
}

// isOpen reports whether a process has the port's tap open.
func (p tenantPort) isOpen() bool {
	link, err := netlink.LinkByName(p.Device)
	return err == nil && link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0
}

// removeLink deletes a device, if it exists.
func removeLink(name string) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = netlink.LinkDel(link)
	}
	if errors.As(err, new(netlink.LinkNotFoundError)) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}
