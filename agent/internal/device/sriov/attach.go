package sriov

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// linkTimeout bounds the wait for a PF's carrier, and for a VF driver to create its interface.
const linkTimeout = 30 * time.Second

// interfacePrefix starts the name of a granted VF in the host's network namespace.
const interfacePrefix = "berthvf"

// attachment is one VF that is being prepared.
type attachment struct {
	*device.Grant
	request *device.Request
	pf      *berthv1.PciFunction
	config  PF
	number  int // index among the PF's VFs
	address netip.Prefix
}

// Prepare implements device.Provider.
func (p *Provider) Prepare(ctx context.Context, r *device.Request) (*cdi.ContainerEdits, error) {
	if previous := r.Previous(); previous != nil {
		return previous, nil // VFs stay attached across task restarts
	}
	edits := &cdi.ContainerEdits{}
	for _, g := range r.Grants {
		pf := device.FindFunction(p.currentHardware(), p.bus.Link(g.Function, "physfn"))
		a := &attachment{Grant: g, request: r, pf: pf, number: slices.Index(pf.GetVfs(), g.Function)}
		if a.number < 0 {
			return nil, device.Unusable("VF %s no longer exists", g.GetId())
		}
		a.config = p.config(pf)
		if err := p.attach(ctx, a, edits); err != nil {
			return nil, fmt.Errorf("VF %s: %w", g.GetId(), err)
		}
	}
	return edits, nil
}

func (a *attachment) export(edits *cdi.ContainerEdits, name, value string) {
	edits.Env = append(edits.Env, fmt.Sprintf("BERTH_VF%d_%s=%s", a.Index, name, value))
}

func (p *Provider) attach(ctx context.Context, a *attachment, edits *cdi.ContainerEdits) (err error) {
	if a.address, err = addressOf(a.config.FirstAddress, a.number, a.Ask.GetAddress()); err != nil {
		return err
	}
	a.export(edits, "PCI", a.Function)
	if a.address.IsValid() {
		a.export(edits, "ADDRESS", a.address.String())
	}
	if !a.Attached() {
		if err := p.configure(ctx, a); err != nil {
			return err
		}
	}
	if a.VFIO {
		return a.BindVFIO(edits)
	}
	if err := a.Reprobe(); err != nil { // the VF driver reads its MAC address when it probes
		return err
	}
	var links []netlink.Link
	if !await(ctx, func() bool { links = p.links(a.Function); return len(links) > 0 }) {
		return errors.New("no network interface appeared; load the VF driver or set vfio = true")
	}
	if a.Ask.GetRdma() {
		if !await(ctx, func() bool { return len(p.bus.List(a.Function, "infiniband_verbs")) > 0 }) {
			return errors.New("no RDMA verbs device appeared; load the kernel module ib_uverbs")
		}
		device.AddDeviceFiles(edits, p.bus.Root, p.bus.DeviceFiles(a.Function)...)
	}
	return p.connect(a, links[0], edits)
}

// configure records the VF's settings and replaces them.
func (p *Provider) configure(ctx context.Context, a *attachment) error {
	if !a.Modified() && p.inUse(a.Function) {
		return device.Unusable("VF %s is in use outside Berth", a.GetId()).WithRemedy("add it to agent.devices.exclude")
	}
	link, original, err := p.read(a.pf.GetAddress(), a.number)
	if err != nil {
		return err
	}
	want := original
	if link.Attrs().EncapType == "ether" {
		want.MAC = derivedMAC(a.request.NodeID, a.Function)
	} else {
		a.config.DisableSpoofCheck = !original.SpoofCheck // InfiniBand has no such setting
		if p.lacksGUID(a.Function) {
			original.GUID, want.GUID, want.LinkState = noGUID, derivedGUID(a.request.NodeID, a.Function), netlink.VF_LINK_STATE_AUTO
		}
	}
	if want, err = want.with(a.config, a.Ask); err != nil {
		return err
	}
	if link.Attrs().Flags&net.FlagUp == 0 && a.config.Name != "" { // most VFs have no link while the PF is down
		if err := netlink.LinkSetUp(link); err != nil {
			return fmt.Errorf("bringing up %s: %w", link.Attrs().Name, err)
		}
		await(ctx, func() bool { return p.bus.Read(a.pf.GetAddress(), "net/"+link.Attrs().Name+"/carrier") == "1" })
	}
	if err := a.SaveUndo(original); err != nil {
		return err
	}
	return p.apply(want)
}

// connect moves the interface into the group's namespace, if it has one, and brings it up.
func (p *Provider) connect(a *attachment, link netlink.Link, edits *cdi.ContainerEdits) error {
	// A name that is unique on the host prevents a collision with eth0 in the namespace.
	name := fmt.Sprintf("%s%d", interfacePrefix, link.Attrs().Index)
	if err := errors.Join(netlink.LinkSetDown(link), netlink.LinkSetName(link, name)); err != nil {
		return fmt.Errorf("renaming the VF's interface: %w", err)
	}
	handle, err := p.move(a, link)
	if err != nil {
		return fmt.Errorf("moving the VF into the network namespace: %w", err)
	}
	defer handle.Close()
	link, err = handle.LinkByName(name)
	if err == nil && a.request.NetNS != "" {
		name = fmt.Sprintf("vf%d", a.Index)
		err = handle.LinkSetName(link, name)
	}
	if err == nil && a.config.MTU > 0 {
		err = retryBusy(func() error { return handle.LinkSetMTU(link, a.config.MTU) })
	}
	if ip := a.address.Addr(); err == nil && ip.IsValid() {
		err = handle.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(a.address.Bits(), ip.BitLen())}, Flags: unix.IFA_F_NODAD})
	}
	if err == nil {
		err = retryBusy(func() error { return handle.LinkSetUp(link) })
	}
	if err != nil {
		return fmt.Errorf("configuring interface %s: %w", name, err)
	}
	a.export(edits, "INTERFACE", name)
	return nil
}

// move moves the VF into the group's network namespace, if there is one, and returns a netlink
// handle for the namespace that contains the VF.
func (p *Provider) move(a *attachment, link netlink.Link) (*netlink.Handle, error) {
	if a.request.NetNS == "" {
		return netlink.NewHandle(unix.NETLINK_ROUTE)
	}
	ns, err := netns.GetFromPath(a.request.NetNS)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	for _, name := range p.bus.List(a.Function, "infiniband") {
		if mode, _ := netlink.RdmaSystemGetNetnsMode(); mode != "exclusive" { // in shared mode, RDMA devices are visible in every namespace
			break
		}
		rdma, err := netlink.RdmaLinkByName(name)
		if err == nil {
			err = netlink.RdmaLinkSetNsFd(rdma, uint32(ns))
		}
		if err != nil {
			return nil, fmt.Errorf("RDMA device %s: %w", name, err)
		}
	}
	if err := netlink.LinkSetNsFd(link, int(ns)); err != nil {
		return nil, err
	}
	return netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
}

// addressOf returns the address that the job requested, or else the PF's first address plus the
// VF's number.
func addressOf(first netip.Prefix, number int, requested string) (netip.Prefix, error) {
	if requested != "" {
		return netip.ParsePrefix(requested)
	}
	if !first.IsValid() {
		return first, nil
	}
	ip := first.Addr()
	for range number {
		ip = ip.Next()
	}
	if broadcast := ip.Is4() && first.Bits() < 31 && !first.Contains(ip.Next()); broadcast || !first.Contains(ip) {
		return netip.Prefix{}, device.Unusable("first_address %s leaves no address for VF number %d", first, number)
	}
	return netip.PrefixFrom(ip, first.Bits()), nil
}

// await reports whether done became true within linkTimeout.
func await(ctx context.Context, done func() bool) bool {
	return delay.PollEvery(ctx, 50*time.Millisecond, linkTimeout, done)
}
