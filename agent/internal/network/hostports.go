package network

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Socket states in /proc/net.
const (
	stateListening   = "0A"
	stateUnconnected = "07"
)

// HostPorts returns the ports that sockets on the host use, including those of tasks. root is the
// directory that has proc. Ports in the kernel's ephemeral range come and go with clients. They are
// included only if they are in dynamic, or if a mapping has collided with them.
func (h *Hook) HostPorts(root string, dynamic berthv1.PortRange) []berthv1.PortRange {
	ephemeral := berthv1.PortRange{First: 32768, Last: 60999}
	if b, err := os.ReadFile(filepath.Join(root, "proc/sys/net/ipv4/ip_local_port_range")); err == nil {
		_, _ = fmt.Sscan(string(b), &ephemeral.First, &ephemeral.Last)
	}
	var ports []berthv1.PortRange
	tables := []string{"tcp", "tcp6", "udp", "udp6"}
	if root == "/" {
		if listeners, err := tcpListeners(); err == nil { // the kernel may lack tcp_diag
			ports, tables = listeners, tables[2:]
		}
	}
	for _, table := range tables {
		if f, err := os.Open(filepath.Join(root, "proc/net", table)); err == nil { // missing without IPv6
			ports = append(ports, parseSockets(f, table[:3])...)
			f.Close()
		}
	}
	ports = slices.DeleteFunc(ports, func(p berthv1.PortRange) bool {
		address, _ := netip.ParseAddr(p.Address)
		// Each allocation in host mode has a resolver, which would change the node's description.
		return ephemeral.Conflicts(p) && !dynamic.Conflicts(p) || p.First == dnsPort && hostResolvers.Contains(address)
	})
	return append(ports, h.ports.stillRefused()...)
}

// parseSockets returns the listening TCP or unconnected UDP sockets of a table in /proc/net.
func parseSockets(table io.Reader, protocol string) (ports []berthv1.PortRange) {
	for lines := bufio.NewScanner(table); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) < 4 {
			continue
		}
		local, ok := parseSocketAddress(fields[1])
		switch {
		case !ok:
		case protocol == "tcp" && fields[3] != stateListening:
			return ports // listeners come first, and a busy host has many connections
		case protocol == "tcp" || fields[3] == stateUnconnected:
			ports = append(ports, socketPort(local, protocol))
		}
	}
	return ports
}

func socketPort(local netip.AddrPort, protocol string) berthv1.PortRange {
	p := berthv1.PortRange{First: local.Port(), Last: local.Port(), Protocol: protocol, Address: local.Addr().String()}
	if p.Address == "::" { // the table does not show whether the socket also accepts IPv4
		p.Address = ""
	}
	return p
}

// parseSocketAddress parses "0100007F:0035". The address consists of 32-bit words in host order.
func parseSocketAddress(text string) (netip.AddrPort, bool) {
	addressText, portText, _ := strings.Cut(text, ":")
	raw, addressErr := hex.DecodeString(addressText)
	port, portErr := strconv.ParseUint(portText, 16, 16)
	if addressErr != nil || portErr != nil || port == 0 || len(raw) != 4 && len(raw) != 16 {
		return netip.AddrPort{}, false
	}
	for word := range slices.Chunk(raw, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	return netip.AddrPortFrom(addressOf(raw), uint16(port)), true
}

// HostAddresses returns the host's addresses, sorted, without loopback, link-local and bridge
// addresses.
func (h *Hook) HostAddresses() (all []string) {
	for _, address := range localAddresses() {
		if address.IsGlobalUnicast() && !slices.ContainsFunc(h.bridge.Subnets, func(p netip.Prefix) bool { return p.Contains(address) }) {
			all = append(all, address.String())
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
