package sites

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/lib/daemon"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// repairInterval is how often the ports are restored if another program has removed them.
	repairInterval = 10 * time.Second
	maxPorts       = 2
	// The protocols mark the routes of the ports, the others from the status, and those of the engine.
	linkRoutes, layoutRoutes, engineRoutes netlink.RouteProtocol = unix.RTPROT_BOOT, unix.RTPROT_STATIC, unix.RTPROT_BGP
)

// appliance is a network namespace with a daemon. Only the reconciliation of its resource uses it.
type appliance struct {
	cfg *Config
	id  string
	ns  netns.Namespace
	// dir is in memory, and is lost together with the namespace and the daemon. log is on disk.
	dir, log string
	engine   engine
	layout   *berthv1.Appliance
	repaired time.Time
	// reassembling is set once reassemble has run for the namespace.
	reassembling bool
	process
}

func newAppliance(cfg *Config, n name) *appliance {
	id := fmt.Sprintf("%.6x", sha256.Sum256([]byte(cfg.NodeID+"/"+n.String())))
	return &appliance{cfg: cfg, id: id, ns: netns.Of("site-" + id), dir: "/run/berth/sites/" + id, log: logPath(cfg.Dir, n), process: process{supervisor: daemon.Supervisor{Log: cfg.Log}}}
}

func (a *appliance) file(name string) string { return filepath.Join(a.dir, name) }

// device returns the name of the host's end of a port.
func (a *appliance) device(index int) string { return fmt.Sprint("bs", a.id, index) }

func digest(values ...any) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", values)))
}

// build creates or repairs the namespace, its ports and its routes. Other ports replace the namespace.
func (a *appliance) build(ctx context.Context, layout *berthv1.Appliance) error {
	if len(layout.GetPorts()) > maxPorts {
		return errors.New("the appliance has more ports than this agent supports; upgrade the agent")
	}
	identity := digest(layout.GetLoopback())
	for _, p := range layout.GetPorts() {
		identity = digest(identity, p.GetName(), p.GetMac(), p.GetAddresses(), fmt.Sprint(p.GetMtu()))
	}
	if built, _ := os.ReadFile(a.file("ports")); string(built) != identity || !a.ns.Exists() {
		if err := a.create(ctx, identity); err != nil {
			return fmt.Errorf("creating the network namespace: %w", err)
		}
	}
	if a.layout = layout; time.Since(a.repaired) > repairInterval {
		if err := a.plug(ctx); err != nil {
			return fmt.Errorf("connecting the network namespace: %w", err)
		}
		a.repaired = time.Now()
	}
	return errors.Join(a.setRoutes(linkRoutes, onLinkOf(layout)), a.setRoutes(layoutRoutes, routesOf(layout.GetRoutes())))
}

func (a *appliance) create(ctx context.Context, identity string) error {
	if err := os.MkdirAll(a.cfg.Dir, 0o700); err != nil {
		return err
	}
	log, err := a.openLog()
	if err != nil {
		return err
	}
	log.Close()
	if err := a.tearDown(ctx); err != nil {
		return err
	}
	// The namespace goes first, because it creates the shared parent directory with the usual mode.
	if err := a.ns.Create(); err != nil {
		return err
	}
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return err
	}
	if err := a.ns.Do(enableForwarding); err != nil {
		return err
	}
	return os.WriteFile(a.file("ports"), []byte(identity), 0o600)
}

// enableForwarding makes the calling thread's namespace a router. With ECMP, paths are asymmetric.
func enableForwarding() (errs error) {
	for _, scope := range []string{"all", "default"} {
		for _, s := range []struct{ family, name, value string }{
			{"ipv4", "forwarding", "1"}, {"ipv4", "rp_filter", "0"}, {"ipv4", "send_redirects", "0"}, {"ipv4", "arp_ignore", "1"},
			{"ipv4", "arp_announce", "2"}, {"ipv6", "forwarding", "1"},
		} {
			if err := os.WriteFile(filepath.Join("/proc/sys/net", s.family, "conf", scope, s.name), []byte(s.value), 0); !errors.Is(err, fs.ErrNotExist) {
				errs = errors.Join(errs, err)
			}
		}
	}
	return errs
}

func (a *appliance) plug(ctx context.Context) error {
	plugged, err := a.cfg.Chassis.Ports(ctx)
	if err != nil {
		return err
	}
	for i, p := range a.layout.GetPorts() {
		v := network.Veth{Device: a.device(i), Port: p.GetName(), Index: i, MAC: p.GetMac(), MTU: p.GetMtu()}
		for _, text := range p.GetAddresses() {
			if address, err := netip.ParsePrefix(text); err == nil {
				v.Addresses = append(v.Addresses, address)
			}
		}
		if err := v.Ensure(ctx, a.cfg.Chassis, a.ns, plugged); err != nil {
			return err
		}
	}
	return a.ns.Do(func() error { return addLoopback(a.layout.GetLoopback()) })
}

// holdAddresses keeps an engine's addresses on the loopback device, next to the layout's, and removes former ones.
func (a *appliance) holdAddresses(addresses ...string) error {
	wanted := slices.Concat(a.layout.GetLoopback(), addresses)
	return a.ns.Do(func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		held, errs := netlink.AddrList(lo, netlink.FAMILY_ALL)
		for _, address := range held {
			if !address.IP.IsLoopback() && !slices.Contains(wanted, address.IP.String()) {
				errs = errors.Join(errs, netlink.AddrDel(lo, &address))
			}
			wanted = slices.DeleteFunc(wanted, func(text string) bool { return text == address.IP.String() })
		}
		return errors.Join(errs, addLoopback(wanted))
	})
}

// addLoopback adds addresses to the loopback device of the calling thread's namespace.
func addLoopback(addresses []string) error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	errs := netlink.LinkSetUp(lo)
	for _, text := range addresses {
		if address, err := netip.ParseAddr(text); err == nil {
			errs = errors.Join(errs, netlink.AddrReplace(lo, &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(address, address.BitLen())), Flags: unix.IFA_F_NODAD}))
		}
	}
	return errs
}

// reassemble keeps the appliance from splitting fragments again. That leaves small ones in the middle of a
// datagram, which the userspace datapath of any node would drop.
func (a *appliance) reassemble() {
	if a.reassembling {
		return
	}
	a.reassembling = true
	if err := network.Reassemble(a.ns); err != nil && a.cfg.Chassis.Userspace() {
		a.cfg.Log.Warn("an appliance cannot reassemble datagrams, so some large ones may be lost; install iptables", "error", err)
	}
}

// tearDown removes everything but the log.
func (a *appliance) tearDown(ctx context.Context) error {
	err := errors.Join(a.stop(), a.cfg.ServeDNS(a.dir, network.ApplianceDNS{}))
	for i := range maxPorts {
		err = errors.Join(err, network.Veth{Device: a.device(i)}.Remove(ctx, a.cfg.Chassis))
	}
	if a.repaired, a.reassembling = (time.Time{}), false; err != nil {
		return err
	}
	return errors.Join(a.removeMirror(), a.ns.Remove(), os.RemoveAll(a.dir))
}

// nextHop is a router's address, or else a device.
type nextHop struct {
	via    netip.Addr
	device string
	// source and mtu are optional.
	source netip.Addr
	mtu    int
}

func routesOf(given []*berthv1.SiteRoute) map[netip.Prefix]nextHop {
	routes := map[netip.Prefix]nextHop{}
	for _, r := range given {
		to, errTo := netip.ParsePrefix(r.GetTo())
		if via, errVia := netip.ParseAddr(r.GetVia()); errTo == nil && errVia == nil {
			routes[to] = nextHop{via: via, mtu: int(r.GetMtu())}
		}
	}
	return routes
}

func onLinkOf(layout *berthv1.Appliance) map[netip.Prefix]nextHop {
	routes := map[netip.Prefix]nextHop{}
	for i, p := range layout.GetPorts() {
		for _, text := range p.GetOnLink() {
			if to, err := netip.ParsePrefix(text); err == nil {
				routes[to] = nextHop{device: fmt.Sprint("eth", i)}
			}
		}
	}
	return routes
}

// setRoutes replaces the routes of a protocol. The protocol is also their metric, so that the routes of
// the status and the kernel's own take precedence over the engine's.
func (a *appliance) setRoutes(protocol netlink.RouteProtocol, wanted map[netip.Prefix]nextHop) error {
	return a.ns.Do(func() error {
		existing, errs := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Protocol: protocol}, netlink.RT_FILTER_PROTOCOL)
		current := map[netip.Prefix]bool{}
		for _, route := range existing {
			to, _ := netip.ParsePrefix(route.Dst.String())
			via, _ := netip.AddrFromSlice(route.Gw)
			if hop, ok := wanted[to]; ok && hop.via == via.Unmap() && hop.mtu == route.MTU && route.Src.Equal(hop.source.AsSlice()) {
				current[to] = true
			} else if !ok {
				errs = errors.Join(errs, netlink.RouteDel(&route))
			}
		}
		for to, hop := range wanted {
			if current[to] {
				continue
			}
			route := &netlink.Route{Dst: ipNet(to), Gw: hop.via.AsSlice(), Protocol: protocol, Priority: 1000 + int(protocol)}
			route.Src, route.MTU, route.MTULock = hop.source.AsSlice(), hop.mtu, hop.mtu > 0 // older kernels forward only by a locked MTU
			if link, err := netlink.LinkByName(hop.device); hop.device != "" && err == nil {
				route.LinkIndex = link.Attrs().Index
			}
			if protocol == linkRoutes { // only such a route can lead to a next hop
				route.Scope = netlink.SCOPE_LINK
			}
			if err := netlink.RouteReplace(route); err != nil {
				errs = errors.Join(errs, fmt.Errorf("adding a route: %w", err))
			}
		}
		return errs
	})
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// traffic returns the bytes that an interface of the namespace has received and sent.
func (a *appliance) traffic(device string) (received, sent uint64) {
	_ = a.ns.Do(func() error { // the counters stay zero
		link, err := netlink.LinkByName(device)
		if err == nil && link.Attrs().Statistics != nil {
			received, sent = link.Attrs().Statistics.RxBytes, link.Attrs().Statistics.TxBytes
		}
		return err
	})
	return received, sent
}
