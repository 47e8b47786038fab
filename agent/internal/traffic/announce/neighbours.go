package announce

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ndp"
)

// probeTimeout is how long a probe waits for another host's answer.
const probeTimeout = 300 * time.Millisecond

var (
	broadcastMAC = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	unknownMAC   = make(net.HardwareAddr, 6)
)

// broadcast sends a gratuitous ARP request and reply, since some devices ignore one of them, or an
// unsolicited neighbour advertisement.
func broadcast(link *net.Interface, address netip.Addr) error {
	if len(link.HardwareAddr) == 0 {
		return nil
	}
	if address.Is6() {
		c, _, err := ndp.Listen(link, ndp.LinkLocal)
		if err != nil {
			return err
		}
		defer c.Close()
		return c.WriteTo(&ndp.NeighborAdvertisement{
			Override: true, TargetAddress: address, Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: link.HardwareAddr}},
		}, nil, netip.IPv6LinkLocalAllNodes())
	}
	c, err := arp.Dial(link)
	if err != nil {
		return err
	}
	defer c.Close()
	return errors.Join(sendARP(c, arp.OperationRequest, address, unknownMAC, address), sendARP(c, arp.OperationReply, address, link.HardwareAddr, address))
}

func sendARP(c *arp.Client, op arp.Operation, sender netip.Addr, targetMAC net.HardwareAddr, target netip.Addr) error {
	p, err := arp.NewPacket(op, c.HardwareAddr(), sender, targetMAC, target)
	if err != nil {
		return err
	}
	return c.WriteTo(p, broadcastMAC)
}

// answeredElsewhere reports whether another host answers for an address. A probe that cannot be sent
// finds none.
func answeredElsewhere(link *net.Interface, address netip.Addr) bool {
	if len(link.HardwareAddr) == 0 {
		return false
	}
	probe := probeARP
	if address.Is6() {
		probe = probeNDP
	}
	return probe(link, address, func(mac net.HardwareAddr) bool {
		own, err := net.Interfaces() // another interface of this node may be on the same network
		return err == nil && !slices.ContainsFunc(own, func(i net.Interface) bool { return bytes.Equal(i.HardwareAddr, mac) })
	})
}

// probeARP sends an RFC 5227 probe, which changes no neighbour's cache.
func probeARP(link *net.Interface, address netip.Addr, foreign func(net.HardwareAddr) bool) bool {
	c, err := arp.Dial(link)
	if err != nil {
		return false
	}
	defer c.Close()
	if errors.Join(c.SetDeadline(time.Now().Add(probeTimeout)), sendARP(c, arp.OperationRequest, netip.IPv4Unspecified(), unknownMAC, address)) != nil {
		return false
	}
	for {
		p, _, err := c.Read()
		if err == nil && p.SenderIP == address && foreign(p.SenderHardwareAddr) {
			return true
		}
		if errors.As(err, new(*net.OpError)) { // any other error is a malformed packet
			return false
		}
	}
}

func probeNDP(link *net.Interface, address netip.Addr, foreign func(net.HardwareAddr) bool) bool {
	group, _ := ndp.SolicitedNodeMulticast(address)
	c, _, err := ndp.Listen(link, ndp.LinkLocal)
	if err != nil {
		return false
	}
	defer c.Close()
	solicitation := &ndp.NeighborSolicitation{TargetAddress: address, Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: link.HardwareAddr}}}
	if errors.Join(c.SetDeadline(time.Now().Add(probeTimeout)), c.WriteTo(solicitation, nil, group)) != nil {
		return false
	}
	for {
		m, _, _, err := c.ReadFrom()
		if err != nil {
			return false
		}
		if answer, ok := m.(*ndp.NeighborAdvertisement); ok && answer.TargetAddress.WithZone("") == address {
			for _, option := range answer.Options {
				if o, ok := option.(*ndp.LinkLayerAddress); ok && foreign(o.Addr) {
					return true
				}
			}
		}
	}
}
