package sites

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	vxlanPort = 4789
	// tunnelMTU admits the packets of any network. The kernel fragments those that the target's cannot carry.
	tunnelMTU = 65400
)

// mirror copies the packets of local workloads to an instance. It has no daemon: tc filters on the workloads'
// devices pass the copies to a VXLAN device on the host, whose socket is in the appliance.
type mirror struct {
	// tapped are the host's devices that had filters after the last check. It is nil if they are unknown.
	tapped map[string]bool
}

func mirrorLayouts(r *berthv1.Resource) (layouts []*berthv1.Appliance) {
	for _, sender := range resource.Details(r, &berthv1.TrafficMirrorStatus{}).GetSenders() {
		layouts = append(layouts, sender.GetAppliance())
	}
	return layouts
}

// mirrorDirections has the tc hook of each direction of a workload, in the order of their keys.
var mirrorDirections = []struct {
	name string
	hook uint32
}{{"egress", netlink.HANDLE_MIN_INGRESS}, {"ingress", netlink.HANDLE_MIN_EGRESS}}

func (a *appliance) mirrorDevice(direction string) string { return "bm" + a.id + direction[:1] }

func (m *mirror) check(ctx context.Context, a *appliance, r *berthv1.Resource, s *state) error {
	spec, status := networkkind.TrafficMirror.Spec(r), resource.Details(r, &berthv1.TrafficMirrorStatus{})
	if err := a.aimAt(spec, status); err != nil {
		return fmt.Errorf("configuring the path to the target: %w", err)
	}
	plugged, err := a.cfg.Chassis.Ports(ctx)
	if err != nil {
		return err
	}
	wanted := map[string]bool{}
	for _, sender := range status.GetSenders() {
		if sender.GetAppliance().GetNodeId() != a.cfg.NodeID {
			continue
		}
		for device, port := range plugged {
			if slices.Contains(sender.GetSources(), port) {
				wanted[device] = true
			}
		}
	}
	before, key := m.tapped, int(spec.GetKey())
	m.tapped = nil
	for _, d := range mirrorDirections {
		if spec.GetDirection() != "both" && spec.GetDirection() != d.name {
			continue
		}
		tunnel, err := a.ensureVXLAN(a.mirrorDevice(d.name), key, net.ParseIP(status.GetTarget()))
		if key++; err != nil {
			return fmt.Errorf("creating a VXLAN device, which needs the kernel module vxlan: %w", err)
		}
		for device := range plugged {
			if before != nil && !before[device] && !wanted[device] {
				continue
			}
			if err := setCopying(device, d.hook, tunnel, wanted[device]); err != nil {
				return fmt.Errorf("setting a tc filter, which needs the kernel modules sch_ingress, cls_u32 and act_mirred: %w", err)
			}
		}
	}
	m.tapped, s.report.Up = wanted, true
	return nil
}

// aimAt removes the tunnels of another spec or target, and tells the appliance the target's MAC address. The
// appliance shares its address with the DNS server, so it neither sends nor answers ARP.
func (a *appliance) aimAt(spec *berthv1.TrafficMirror, status *berthv1.TrafficMirrorStatus) error {
	identity := digest(status.GetTarget(), spec.GetDirection(), fmt.Sprint(spec.GetKey()))
	if built, _ := os.ReadFile(a.file("mirror")); string(built) != identity {
		if err := a.removeMirror(); err != nil {
			return err
		}
		if err := os.WriteFile(a.file("mirror"), []byte(identity), 0o600); err != nil {
			return err
		}
	}
	mac, err := net.ParseMAC(status.GetTargetMac())
	if err != nil {
		return err
	}
	return a.ns.Do(func() error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return errors.Join(netlink.LinkSetARPOff(link),
			netlink.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: net.ParseIP(status.GetTarget()), HardwareAddr: mac}))
	})
}

// ensureVXLAN creates a tunnel's device, and returns its index.
func (a *appliance) ensureVXLAN(name string, key int, target net.IP) (int, error) {
	link, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		if err = a.addVXLAN(name, key, target); err == nil {
			link, err = netlink.LinkByName(name)
		}
	}
	if err != nil {
		return 0, err
	}
	if link.Attrs().RawFlags&unix.IFF_UP == 0 {
		if err = network.HideHost(name); err == nil {
			err = netlink.LinkSetUp(link)
		}
	}
	return link.Attrs().Index, err
}

func (a *appliance) addVXLAN(name string, key int, target net.IP) error {
	host, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer host.Close()
	// All nodes send from one address, so the checksum must reveal fragments of different packets.
	tunnel := &netlink.Vxlan{LinkAttrs: netlink.NewLinkAttrs(), VxlanId: key, Group: target, Port: vxlanPort, UDPCSum: true}
	tunnel.Name, tunnel.MTU, tunnel.Namespace = name, tunnelMTU, netlink.NsFd(host.Fd())
	return a.ns.Do(func() error { return netlink.LinkAdd(tunnel) })
}

// removeMirror removes an appliance's tunnels and their filters, if it has any.
func (a *appliance) removeMirror() error {
	for _, d := range mirrorDirections {
		tunnel, err := netlink.LinkByName(a.mirrorDevice(d.name))
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		} else if err != nil {
			return err
		}
		devices, err := net.Interfaces()
		for _, device := range devices {
			if strings.HasPrefix(device.Name, network.PortPrefix) {
				err = errors.Join(err, setCopying(device.Name, d.hook, tunnel.Attrs().Index, false))
			}
		}
		if err := errors.Join(err, netlink.LinkDel(tunnel)); err != nil {
			return err
		}
	}
	return nil
}
