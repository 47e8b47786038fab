package sriov

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/lib/delay"
)

// probeAttempts limits how often a VF's driver is initialized for one start of a task.
const probeAttempts = 3

// carrierTimeout bounds the wait for a VF's carrier in each attempt. Tests replace it.
var carrierTimeout = 10 * time.Second

// A driver whose PF does not answer in time still creates an interface, with one of these faults.
var (
	errWrongMAC  = errors.New("its driver did not get the MAC address from the PF")
	errNoCarrier = errors.New("no carrier")
)

// initialize sets up the VF's network interface for the task. It retries a failed probe.
func (p *Provider) initialize(ctx context.Context, a *attachment, edits *cdi.ContainerEdits) (err error) {
	var pf netlink.Link
	var want settings
	if !await(ctx, func() bool { pf, want, err = p.read(a.pf.GetAddress(), a.number); return err == nil }) {
		return err // some PFs do not list a VF while it resets
	}
	for attempt := 1; ; attempt++ {
		var added cdi.ContainerEdits
		err := p.probe(ctx, a, pf, want, &added)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case attempt < probeAttempts && (errors.Is(err, errWrongMAC) || errors.Is(err, errNoCarrier)):
			// A trusted VF's driver can change the address that its PF stores.
			await(ctx, func() bool { err = p.apply(want); return !errors.Is(err, errNoVF) })
			if err != nil {
				return err
			}
			continue
		case errors.Is(err, errNoCarrier): // the operator may still bring up the VF's representor
			a.request.Warn(fmt.Sprintf("VF %s has no carrier, although its PF %s has one; see the kernel log", a.GetId(), pf.Attrs().Name))
		case err != nil:
			return err
		}
		device.AppendEdits(edits, &added)
		return nil
	}
}

// probe reinitializes the VF's driver, which then reads its MAC address from the PF, and connects
// the new interface.
func (p *Provider) probe(ctx context.Context, a *attachment, pf netlink.Link, want settings, edits *cdi.ContainerEdits) error {
	if err := a.Reprobe(); err != nil {
		return err
	}
	var links []netlink.Link
	if !await(ctx, func() bool { links = p.links(a.Function); return len(links) > 0 }) {
		return errors.New("no network interface appeared; load the VF driver or set vfio = true")
	}
	// A PF that is down may not answer, and some do not report the address.
	expected := isEthernet(pf) && pf.Attrs().Flags&net.FlagUp != 0 && len(bytes.Trim(want.MAC, "\x00")) > 0
	if got := links[0].Attrs().HardwareAddr; expected && !bytes.Equal(got, want.MAC) {
		return fmt.Errorf("%w: it has %s instead of %s; see the kernel log", errWrongMAC, got, want.MAC)
	}
	if a.Ask.GetRdma() {
		if !await(ctx, func() bool { return len(p.bus.List(a.Function, "infiniband_verbs")) > 0 }) {
			return errors.New("no RDMA verbs device appeared; load the kernel module ib_uverbs")
		}
		device.AddDeviceFiles(edits, p.bus.Root, p.bus.DeviceFiles(a.Function)...)
	}
	needsCarrier := isEthernet(pf) && hasCarrier(pf) && want.LinkState != netlink.VF_LINK_STATE_DISABLE
	return p.connect(ctx, a, links[0], needsCarrier, edits)
}

// connect moves the interface into the group's namespace, if it has one, and brings it up.
func (p *Provider) connect(ctx context.Context, a *attachment, link netlink.Link, needsCarrier bool, edits *cdi.ContainerEdits) error {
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
	if needsCarrier && !delay.PollEvery(ctx, pollInterval, carrierTimeout, func() bool {
		link, err := handle.LinkByName(name)
		return err == nil && hasCarrier(link)
	}) {
		return errNoCarrier
	}
	return nil
}

func isEthernet(link netlink.Link) bool { return link.Attrs().EncapType == "ether" }

func hasCarrier(link netlink.Link) bool { return link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0 }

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
