// Package nodenet has the names and addresses of the networks that a node builds without OVN, on
// which servers, agents and drivers must agree.
package nodenet

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"net"
	"net/netip"
)

// NATBridge is the bridge in a VM's NAT router, to which its interfaces in mode "user" connect.
const NATBridge = "nat0"

// The addresses behind a NAT router. They are those of QEMU's user-mode network and the same on every node,
// so that a guest can migrate live between nodes and between the two.
var (
	NATGuest      = netip.MustParsePrefix("10.0.2.15/24")
	NATGateway    = netip.MustParseAddr("10.0.2.2")
	NATResolver   = netip.MustParseAddr("10.0.2.3")
	NATGatewayMAC = net.HardwareAddr{0x52, 0x55, 10, 0, 2, 2}
)

// TapPrefixLen is the length of a TapPrefix.
const TapPrefixLen = 10

// TapPrefix returns the common name prefix of a task's taps.
func TapPrefix(taskID string) string { return "bt" + shortSum(taskID, TapPrefixLen-2) }

// TapName returns a stable name for a task's interface. The name has 14 characters, which leaves
// one for a suffix within the kernel's limit.
func TapName(taskID, nic string) string { return TapPrefix(taskID) + shortSum(nic, 4) }

// shortSum returns a hash of n characters, 5 bits each.
func shortSum(text string, n int) string {
	sum := sha256.Sum256([]byte(text))
	return base32.HexEncoding.EncodeToString(sum[:])[:n]
}

// GangSubnet has the addresses in a gang's tunnel. RFC 2544 reserves it, so it hides no real host.
var GangSubnet = netip.MustParsePrefix("198.18.0.0/15")

// GangAddress returns the address of a rank in its gang's tunnel.
func GangAddress(rank int) netip.Addr {
	first := GangSubnet.Addr().As4()
	binary.BigEndian.PutUint32(first[:], binary.BigEndian.Uint32(first[:])+uint32(rank)+1)
	return netip.AddrFrom4(first)
}

// GangMAC returns an allocation's MAC address in its gang's tunnel. The tunnel's port is open to other hosts,
// but a member ignores frames for other addresses, and only its namespace knows the allocation's ID.
func GangMAC(allocID string) net.HardwareAddr {
	sum := sha256.Sum256([]byte(allocID))
	return append(net.HardwareAddr{sum[0]&^1 | 2}, sum[1:6]...)
}

// NAT64Bits is the length of a prefix to which a translator appends the IPv4 address (RFC 6052).
const NAT64Bits = 96

// Translated returns the addresses below a NAT64 prefix that stand for an IPv4 prefix.
func Translated(nat64, p netip.Prefix) netip.Prefix {
	address := nat64.Addr().As16()
	copy(address[NAT64Bits/8:], p.Addr().AsSlice())
	return netip.PrefixFrom(netip.AddrFrom16(address), NAT64Bits+p.Bits())
}
