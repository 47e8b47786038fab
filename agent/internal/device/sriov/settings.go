package sriov

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// settings are the properties of a VF that its PF enforces.
type settings struct {
	PF         string           `json:"pf"`
	Index      int              `json:"index"`
	MAC        net.HardwareAddr `json:"mac"`
	VLAN       int              `json:"vlan"`
	QoS        int              `json:"qos"`
	RateMbit   int              `json:"rate_mbit"`
	SpoofCheck bool             `json:"spoof_check"`
	Trust      bool             `json:"trust"`
	// GUID is the node and port GUID to set on an InfiniBand VF. If it is nil, GUID and LinkState
	// are left unchanged.
	GUID      net.HardwareAddr `json:"guid,omitempty"`
	LinkState uint32           `json:"link_state,omitempty"`
}

const (
	busyTimeout  = 10 * time.Second
	busyInterval = 200 * time.Millisecond
)

var errNoVF = errors.New("no interface of the PF lists the VF")

// listVFs returns the VFs of a PF's interface. Tests replace it.
var listVFs = func(pf netlink.Link) []netlink.VfInfo { return pf.Attrs().Vfs }

// links returns a function's interfaces in the host's namespace. It looks them up by index,
// because udev may be renaming them.
func (p *Provider) links(address string) (links []netlink.Link) {
	for _, name := range p.bus.List(address, "net") {
		if index, err := strconv.Atoi(p.bus.Read(address, "net/"+name+"/ifindex")); err == nil {
			if link, err := netlink.LinkByIndex(index); err == nil {
				links = append(links, link)
			}
		}
	}
	return links
}

// read returns the PF's interface and the current settings of one VF.
func (p *Provider) read(pf string, index int) (netlink.Link, settings, error) {
	for _, link := range p.links(pf) {
		for _, vf := range listVFs(link) {
			if vf.ID == index {
				return link, settings{pf, index, vf.Mac, vf.Vlan, vf.Qos, int(vf.MaxTxRate), vf.Spoofchk, vf.Trust == 1, nil, vf.LinkState}, nil
			}
		}
	}
	return nil, settings{}, errNoVF
}

// apply sets only the values that differ, because many drivers implement only some of them.
func (p *Provider) apply(want settings) error {
	link, have, err := p.read(want.PF, want.Index)
	if err != nil {
		return err
	}
	var errs []error
	set := func(name string, differs bool, f func() error) {
		if differs {
			if err := retryBusy(f); err != nil {
				errs = append(errs, fmt.Errorf("setting the %s on %s: %w", name, link.Attrs().Name, err))
			}
		}
	}
	set("MAC address", !bytes.Equal(have.MAC, want.MAC), func() error {
		err := netlink.LinkSetVfHardwareAddr(link, want.Index, want.MAC)
		if errors.Is(err, syscall.EINVAL) && bytes.Equal(want.MAC, make([]byte, 6)) { // the driver cannot clear it
			return netlink.LinkSetVfHardwareAddr(link, want.Index, derivedMAC(link.Attrs().HardwareAddr.String(), strconv.Itoa(want.Index)))
		}
		return err
	})
	set("VLAN", have.VLAN != want.VLAN || have.QoS != want.QoS, func() error { return netlink.LinkSetVfVlanQos(link, want.Index, want.VLAN, want.QoS) })
	set("rate limit", have.RateMbit != want.RateMbit, func() error { return netlink.LinkSetVfTxRate(link, want.Index, want.RateMbit) })
	set("spoof check", have.SpoofCheck != want.SpoofCheck, func() error { return netlink.LinkSetVfSpoofchk(link, want.Index, want.SpoofCheck) })
	set("trust mode", have.Trust != want.Trust, func() error { return netlink.LinkSetVfTrust(link, want.Index, want.Trust) })
	set("node GUID", want.GUID != nil, func() error { return netlink.LinkSetVfNodeGUID(link, want.Index, want.GUID) })
	set("port GUID", want.GUID != nil, func() error { return netlink.LinkSetVfPortGUID(link, want.Index, want.GUID) })
	set("link state", want.GUID != nil && have.LinkState != want.LinkState, func() error { return netlink.LinkSetVfState(link, want.Index, want.LinkState) })
	return errors.Join(errs...)
}

// retryBusy repeats a change that the driver refuses while the VF or its PF is resetting. Each
// change can start such a reset.
func retryBusy(change func() error) (err error) {
	delay.PollEvery(context.Background(), busyInterval, busyTimeout, func() bool {
		err = change()
		return !errors.Is(err, syscall.EBUSY) && !errors.Is(err, syscall.EAGAIN)
	})
	return err
}

// noGUID is the value that clears a VF's GUID.
var noGUID = net.HardwareAddr(bytes.Repeat([]byte{0xff}, 8))

// lacksGUID reports whether an InfiniBand VF has no GUID yet. Its port stays down without one.
func (p *Provider) lacksGUID(vf string) bool {
	return !slices.ContainsFunc(p.bus.List(vf, "infiniband"), func(name string) bool {
		guid := p.bus.Read(vf, "infiniband/"+name+"/node_guid")
		return strings.Trim(guid, "0:") != "" && strings.Trim(guid, "f:") != ""
	})
}

// derivedGUID returns a stable, locally administered GUID.
func derivedGUID(host, vf string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(host + "/" + vf))
	return append(net.HardwareAddr{0x02}, sum[1:8]...)
}

// with returns s with the agent's configuration and the job's request applied.
func (s settings) with(config PF, ask *berthv1.DeviceAsk) (settings, error) {
	if config.Name != "" {
		s.VLAN, s.QoS, s.RateMbit, s.SpoofCheck, s.Trust = config.VLAN, 0, config.RateMbit, !config.DisableSpoofCheck, config.Trust
	}
	if rate := int(ask.GetRateMbit()); rate > 0 {
		if s.RateMbit > 0 && rate > s.RateMbit {
			return s, device.Unusable("rate_mbit %d exceeds the node's limit of %d per VF", rate, s.RateMbit)
		}
		s.RateMbit = rate
	}
	var err error
	if ask.GetMac() != "" {
		s.MAC, err = net.ParseMAC(ask.GetMac())
	}
	return s, err
}

// derivedMAC returns a stable, locally administered unicast address. Like the default IP address,
// it depends on the VF and not on the task, so that neighbors' ARP entries stay valid.
func derivedMAC(host, vf string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(host + "/" + vf))
	return append(net.HardwareAddr{sum[0]&0xfc | 0x02}, sum[1:6]...)
}

// Release implements device.Releaser.
func (p *Provider) Release(undo []byte) error {
	var original settings
	if err := json.Unmarshal(undo, &original); err != nil {
		return err
	}
	if err := p.apply(original); !errors.Is(err, errNoVF) {
		return err
	}
	return nil // the VF no longer exists
}
