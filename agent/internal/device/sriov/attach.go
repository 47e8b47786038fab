package sriov

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// linkTimeout bounds the wait for a PF's carrier, and for a VF driver to create its interface.
const linkTimeout = 30 * time.Second

const pollInterval = 50 * time.Millisecond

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
	return p.initialize(ctx, a, edits)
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
	if isEthernet(link) {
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
	return delay.PollEvery(ctx, pollInterval, linkTimeout, done)
}
