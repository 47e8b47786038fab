package ramdisk

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
)

// raiseLinks brings every interface up, so that it reports its link and receives LLDP.
func raiseLinks() {
	links, _ := netlink.LinkList()
	for _, l := range links {
		if l.Attrs().Flags&net.FlagUp == 0 {
			_ = netlink.LinkSetUp(l) // a failure shows as a missing link
		}
	}
}

// maintainAddress configures the boot interface by DHCP and renews the lease, because erasing
// disks can outlast it. It closes configured after the first lease.
func maintainAddress(ctx context.Context, mac string, configured chan<- struct{}, log *slog.Logger) {
	var current *netlink.Addr
	for warned := time.Now(); ctx.Err() == nil; {
		link, err := findLink(mac)
		var ack *dhcpv4.DHCPv4
		if err == nil {
			ack, err = requestLease(ctx, link, current)
		}
		if err == nil {
			current, err = applyLease(link, ack, current)
		}
		if err != nil {
			if time.Since(warned) > 10*time.Second {
				warned = time.Now()
				log.Warn("no network", "err", err)
			}
			time.Sleep(200 * time.Millisecond)
			continue
		}
		if configured != nil {
			log.Info("got an address", "interface", link.Attrs().Name, "address", current.IPNet.String())
			close(configured)
			configured = nil
		}
		time.Sleep(max(ack.IPAddressLeaseTime(time.Hour)/2, 10*time.Second))
	}
}

// setAddress gives the boot interface its static address once it has a link, and closes configured.
func setAddress(ctx context.Context, params order.Boot, configured chan<- struct{}, log *slog.Logger) {
	for warned := time.Now(); delay.Sleep(ctx, 200*time.Millisecond) == nil; {
		link, err := findLink(params.MAC)
		if err == nil {
			err = applyStatic(link, params)
		}
		if err == nil {
			log.Info("got an address", "interface", link.Attrs().Name, "address", params.Address)
			close(configured)
			return
		}
		if time.Since(warned) > 10*time.Second {
			warned = time.Now()
			log.Warn("no network", "err", err)
		}
	}
}

func applyStatic(link netlink.Link, params order.Boot) error {
	address, err := netlink.ParseAddr(params.Address)
	if err == nil {
		err = netlink.AddrReplace(link, address)
	}
	if err == nil && params.Gateway != "" {
		err = netlink.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: net.ParseIP(params.Gateway)})
	}
	if err != nil {
		return fmt.Errorf("setting address %s: %w", params.Address, err)
	}
	return nil
}

func findLink(mac string) (netlink.Link, error) {
	links, err := netlink.LinkList()
	if err != nil {
		return nil, err
	}
	for _, l := range links {
		if l.Attrs().HardwareAddr.String() != mac {
			continue
		}
		if state := l.Attrs().OperState; state != netlink.OperUp && state != netlink.OperUnknown {
			return nil, fmt.Errorf("interface %s (%s) has no link", l.Attrs().Name, mac)
		}
		return l, nil
	}
	return nil, fmt.Errorf("no interface has address %s: rebuild the ramdisk with the adapter's module and firmware", mac)
}

func requestLease(ctx context.Context, link netlink.Link, current *netlink.Addr) (*dhcpv4.DHCPv4, error) {
	client, err := nclient4.New(link.Attrs().Name, nclient4.WithTimeout(time.Second), nclient4.WithRetry(4))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	options := []dhcpv4.Modifier{
		dhcpv4.WithOption(dhcpv4.OptClassIdentifier("berth-ramdisk")), dhcpv4.WithRequestedOptions(dhcpv4.OptionClasslessStaticRoute),
	}
	discover, err := dhcpv4.NewDiscovery(link.Attrs().HardwareAddr, options...)
	if err != nil {
		return nil, err
	}
	if current != nil {
		discover.UpdateOption(dhcpv4.OptRequestedIPAddress(current.IP))
	}
	// A proxy DHCP server's offer has no address.
	offer, err := client.SendAndRead(ctx, nclient4.DefaultServers, discover, func(m *dhcpv4.DHCPv4) bool {
		return m.MessageType() == dhcpv4.MessageTypeOffer && !m.YourIPAddr.IsUnspecified()
	})
	if err != nil {
		return nil, fmt.Errorf("no DHCP offer on %s: %w", link.Attrs().Name, err)
	}
	lease, err := client.RequestFromOffer(ctx, offer, options...)
	if err != nil {
		return nil, fmt.Errorf("requesting %s by DHCP: %w", offer.YourIPAddr, err)
	}
	return lease.ACK, nil
}

// applyLease replaces the address old with the leased one, and returns the interface's resulting
// address.
func applyLease(link netlink.Link, ack *dhcpv4.DHCPv4, old *netlink.Addr) (*netlink.Addr, error) {
	address := &netlink.Addr{IPNet: &net.IPNet{IP: ack.YourIPAddr, Mask: ack.SubnetMask()}}
	if address.Mask == nil {
		address.Mask = ack.YourIPAddr.DefaultMask()
	}
	if old != nil && !old.Equal(*address) {
		_ = netlink.AddrDel(link, old)
	}
	if err := netlink.AddrReplace(link, address); err != nil {
		return nil, fmt.Errorf("setting address %s: %w", address.IPNet, err)
	}
	routes := ack.ClasslessStaticRoute()
	if routers := ack.Router(); len(routes) == 0 && len(routers) > 0 {
		routes = []*dhcpv4.Route{{Router: routers[0]}}
	}
	for _, r := range routes {
		// The conductor is usually on the same subnet, so a bad route is not fatal.
		_ = netlink.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Dst: r.Dest, Gw: r.Router})
	}
	var resolvers strings.Builder
	for _, ip := range ack.DNS() {
		fmt.Fprintf(&resolvers, "nameserver %s\n", ip)
	}
	return address, os.WriteFile("/etc/resolv.conf", []byte(resolvers.String()), 0o644)
}
