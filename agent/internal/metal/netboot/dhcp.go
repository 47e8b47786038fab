package netboot

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/berthd/berth/problem"
)

// The vendor classes of firmware that wants a boot file.
const pxeClient, httpClient = "PXEClient", "HTTPClient"

// skipDiscovery is the PXE vendor option that makes firmware load the offered file directly.
var skipDiscovery = []byte{6, 1, 8, 255}

// firmware is a DHCP client that wants a boot file.
type firmware struct {
	class string
	arch  string // "" if unsupported
	uefi  bool
	// ipxe is set for an iPXE that supports HTTP.
	ipxe bool
}

func (f firmware) String() string {
	if f.uefi {
		return f.arch + " UEFI"
	}
	return f.arch + " BIOS"
}

func identify(request *dhcpv4.DHCPv4) (f firmware, ok bool) {
	f.class, _, _ = strings.Cut(request.ClassIdentifier(), ":")
	if f.class != pxeClient && f.class != httpClient {
		return f, false
	}
	switch append(request.ClientArch(), iana.INTEL_X86PC)[0] {
	case iana.INTEL_X86PC:
		f.arch = "amd64"
	case iana.EFI_X86_64, iana.EFI_BC, iana.EFI_X86_64_HTTP:
		f.arch, f.uefi = "amd64", true
	case iana.EFI_ARM64, iana.EFI_ARM64_HTTP:
		f.arch, f.uefi = "arm64", true
	}
	const ipxeOptions, featureHTTP = dhcpv4.GenericOptionCode(175), dhcpv4.GenericOptionCode(19)
	features := dhcpv4.Options{}
	_ = features.FromBytes(request.GetOneOption(ipxeOptions))
	f.ipxe = slices.Contains(request.UserClass(), "iPXE") && features.Has(featureHTTP)
	return f, true
}

// Answer returns the reply to a request on the DHCP port of n, or nil for none.
func (g *Gate) Answer(n *Network, request *dhcpv4.DHCPv4) *dhcpv4.DHCPv4 {
	kind, mac := request.MessageType(), request.ClientHWAddr.String()
	if kind != dhcpv4.MessageTypeDiscover && kind != dhcpv4.MessageTypeRequest {
		return nil
	}
	if !g.isKnown(mac) {
		if _, ok := identify(request); ok {
			g.recordUnknown(mac)
		}
		return nil
	}
	if n.isProxy() {
		if kind != dhcpv4.MessageTypeDiscover {
			return nil
		}
		return g.bootOnly(n, request, dhcpv4.MessageTypeOffer)
	}
	chosen := ipv4(request.ServerIdentifier())
	if chosen.IsValid() && chosen != n.Address.Addr() || ipv4(request.GatewayIPAddr).IsValid() {
		return nil // the client chose another server, or is on another network
	}
	reply := g.addressReply(n, request)
	if reply != nil && reply.MessageType() != dhcpv4.MessageTypeNak {
		g.addBootFile(n, request, reply)
	}
	return reply
}

// answerBootServer returns the reply to a request on the PXE boot server port, or nil for none.
func (g *Gate) answerBootServer(n *Network, request *dhcpv4.DHCPv4) *dhcpv4.DHCPv4 {
	if kind := request.MessageType(); kind != dhcpv4.MessageTypeRequest && kind != dhcpv4.MessageTypeInform {
		return nil
	}
	return g.bootOnly(n, request, dhcpv4.MessageTypeAck)
}

func (g *Gate) bootOnly(n *Network, request *dhcpv4.DHCPv4, kind dhcpv4.MessageType) *dhcpv4.DHCPv4 {
	if reply := newReply(n, request, kind); reply != nil && g.addBootFile(n, request, reply) {
		return reply
	}
	return nil
}

func newReply(n *Network, request *dhcpv4.DHCPv4, kind dhcpv4.MessageType) *dhcpv4.DHCPv4 {
	if request.OpCode != dhcpv4.OpcodeBootRequest {
		return nil
	}
	reply, err := dhcpv4.NewReplyFromRequest(request, dhcpv4.WithMessageType(kind),
		dhcpv4.WithOption(dhcpv4.OptServerIdentifier(n.Address.Addr().AsSlice())),
		dhcpv4.WithOptionCopied(request, dhcpv4.OptionClientMachineIdentifier))
	if err != nil {
		return nil
	}
	return reply
}

func (g *Gate) addressReply(n *Network, request *dhcpv4.DHCPv4) *dhcpv4.DHCPv4 {
	mac, current, wanted := request.ClientHWAddr.String(), ipv4(request.ClientIPAddr), ipv4(request.RequestedIPAddress())
	if current.IsValid() {
		wanted = current
	}
	// A running machine keeps the address that its previous conductor assigned from another range.
	address := current
	if !n.assignable(current) || n.inRange(current) {
		var err error
		if address, err = g.leases.assign(n, mac, wanted, g.isKnown); err != nil {
			g.cfg.Log.Warn("cannot assign an address", "mac", mac, "error", err)
			if target := g.target(mac); target != nil {
				target.Observe(Event{Err: err})
			}
			return nil
		}
	}
	kind := dhcpv4.MessageTypeOffer
	if request.MessageType() == dhcpv4.MessageTypeRequest {
		if address != wanted {
			return newReply(n, request, dhcpv4.MessageTypeNak)
		}
		kind = dhcpv4.MessageTypeAck
	}
	reply := newReply(n, request, kind)
	if reply == nil {
		return nil
	}
	reply.YourIPAddr = address.AsSlice()
	reply.UpdateOption(dhcpv4.OptSubnetMask(net.CIDRMask(n.Address.Bits(), 32)))
	reply.UpdateOption(dhcpv4.OptIPAddressLeaseTime(leaseTime))
	if n.Router.IsValid() {
		reply.UpdateOption(dhcpv4.OptRouter(n.Router.AsSlice()))
	}
	var servers []net.IP
	for _, server := range n.DNS {
		servers = append(servers, server.AsSlice())
	}
	if len(servers) > 0 {
		reply.UpdateOption(dhcpv4.OptDNS(servers...))
	}
	return reply
}

// addBootFile adds a boot file to the reply if the client is the firmware of an armed machine.
func (g *Gate) addBootFile(n *Network, request, reply *dhcpv4.DHCPv4) bool {
	mac, server := request.ClientHWAddr.String(), n.Address.Addr()
	target := g.target(mac)
	f, ok := identify(request)
	if target == nil || !ok {
		return false
	}
	if f.arch == "" {
		target.Observe(Event{Err: problem.New(problem.Unsupported, "", "unsupported netboot client architecture %.60s", iana.Archs(request.ClientArch())).
			WithRemedy("use x86 BIOS, x86-64 UEFI or arm64 UEFI firmware")})
		return false
	}
	file, err := g.bootFile(target, f, server)
	if err != nil {
		target.Observe(Event{Err: err})
		return false
	}
	reply.BootFileName = filePath(mac, f.arch, file)
	if f.ipxe || f.class == httpClient {
		reply.BootFileName = fmt.Sprintf("http://%s/%s", netip.AddrPortFrom(server, g.cfg.HTTPPort), reply.BootFileName)
	}
	reply.ServerIPAddr = server.AsSlice()
	reply.UpdateOption(dhcpv4.OptClassIdentifier(f.class))
	// UEFI firmware stalls without this option, except with proxy DHCP, where it queries the boot
	// server port instead.
	if f.class == pxeClient && (!n.isProxy() || !f.uefi) {
		reply.UpdateOption(dhcpv4.OptGeneric(dhcpv4.OptionVendorSpecificInformation, skipDiscovery))
	}
	detail := fmt.Sprintf("%s on %s", f, n.Interface)
	if address := ipv4(reply.YourIPAddr); address.IsValid() {
		detail += ", offered " + address.String()
	}
	target.Observe(Event{Stage: Offered, Detail: detail})
	return true
}

// ipv4 returns the zero Addr for a missing or unspecified address.
func ipv4(ip net.IP) netip.Addr {
	if a, ok := netip.AddrFromSlice(ip.To4()); ok && !a.IsUnspecified() {
		return a
	}
	return netip.Addr{}
}
