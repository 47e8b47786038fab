package sriov

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/device"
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
}

var errNoVF = errors.New("no interface of the PF lists the VF")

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
		for _, vf := range link.Attrs().Vfs {
			if vf.ID == index {
				return link, settings{pf, index, vf.Mac, vf.Vlan, vf.Qos, int(vf.MaxTxRate), vf.Spoofchk, vf.Trust == 1}, nil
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
			if err := f(); err != nil {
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
	return errors.Join(errs...)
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
