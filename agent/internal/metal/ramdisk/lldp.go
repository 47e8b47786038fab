package ramdisk

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
)

// resetTime is how long an adapter may need to get its link back after a reset.
const resetTime = 10 * time.Second

// neighbors collects the latest LLDP announcement of each interface.
type neighbors struct {
	mu    sync.Mutex
	byMAC map[string]order.Neighbor
}

// listen receives announcements on all interfaces, including those that appear later.
func (n *neighbors) listen(log *slog.Logger) {
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_LLDP))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, int(protocol))
	if err == nil {
		defer unix.Close(fd)
		err = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 1})
	}
	joined, frame := map[int]string{}, make([]byte, 9216)
	for err == nil || errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
		joinLLDPGroup(fd, joined)
		var length int
		var from unix.Sockaddr
		length, from, err = unix.Recvfrom(fd, frame, 0)
		if link, ok := from.(*unix.SockaddrLinklayer); ok && err == nil && joined[link.Ifindex] != "" {
			n.record(joined[link.Ifindex], frame[:length])
		}
	}
	log.Warn("cannot receive LLDP", "err", err)
}

// joinLLDPGroup subscribes new interfaces to LLDP's multicast address, and records their MAC
// addresses by index.
func joinLLDPGroup(fd int, joined map[int]string) {
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		group := &unix.PacketMreq{Ifindex: int32(i.Index), Type: unix.PACKET_MR_MULTICAST, Alen: 6, Address: [8]byte{0x01, 0x80, 0xc2, 0, 0, 0x0e}}
		if joined[i.Index] == "" && len(i.HardwareAddr) == 6 && unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, group) == nil {
			joined[i.Index] = i.HardwareAddr.String()
		}
	}
}

func (n *neighbors) record(mac string, frame []byte) {
	neighbor, ok := parseLLDP(frame)
	if !ok {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byMAC == nil {
		n.byMAC = map[string]order.Neighbor{}
	}
	neighbor.MAC = mac
	n.byMAC[mac] = neighbor
}

func (n *neighbors) list() []order.Neighbor {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.byMAC), func(a, b order.Neighbor) int { return strings.Compare(a.MAC, b.MAC) })
}

// discover returns once every connected interface has a neighbor, or has listened for the given
// time. Listening has been under way since started, except behind an adapter's own LLDP agent.
func (n *neighbors) discover(ctx context.Context, started time.Time, listen time.Duration, flags privateFlags, log *slog.Logger) {
	deadline, seen, unhidden := started.Add(listen), map[int]bool{}, map[int]bool{}
	for {
		interfaces, _ := net.Interfaces()
		heard := n.list()
		// Stopping an agent resets the adapter, so such an interface is awaited without a link.
		waiting := slices.DeleteFunc(interfaces, func(i net.Interface) bool {
			return i.Flags&net.FlagRunning == 0 && !unhidden[i.Index] || len(i.HardwareAddr) != 6 ||
				slices.ContainsFunc(heard, func(peer order.Neighbor) bool { return peer.MAC == i.HardwareAddr.String() })
		})
		fresh := slices.DeleteFunc(slices.Clone(waiting), func(i net.Interface) bool { return seen[i.Index] })
		for _, i := range fresh {
			seen[i.Index] = true
		}
		if changed, restore := stopFirmwareLLDP(flags, fresh, log); len(changed) > 0 {
			defer restore()
			deadline = time.Now().Add(listen + resetTime)
			for _, i := range changed {
				unhidden[i.Index] = true
			}
		}
		if len(waiting) == 0 || !time.Now().Before(deadline) || delay.Sleep(ctx, scanInterval) != nil {
			return
		}
	}
}

// TLV types of IEEE 802.1AB.
const (
	tlvEnd             = 0
	tlvChassisID       = 1
	tlvPortID          = 2
	tlvPortDescription = 4
	tlvSystemName      = 5
	tlvOrganization    = 127
	// portVLAN is the IEEE 802.1 organization and its subtype for the port's VLAN ID.
	portVLAN = "\x00\x80\xc2\x01"
)

// parseLLDP decodes the payload of an LLDP frame, and reports whether it is valid.
func parseLLDP(p []byte) (n order.Neighbor, ok bool) {
	for len(p) >= 2 && p[0]>>1 != tlvEnd {
		kind, length := p[0]>>1, int(binary.BigEndian.Uint16(p)&0x1ff)
		if length > len(p)-2 {
			return n, false
		}
		value := p[2 : 2+length]
		p = p[2+length:]
		switch kind {
		case tlvChassisID:
			n.ChassisID = lldpID(value, 4)
		case tlvPortID:
			n.PortID = lldpID(value, 3)
		case tlvPortDescription:
			n.PortDescription = lldpText(value)
		case tlvSystemName:
			n.SystemName = lldpText(value)
		case tlvOrganization:
			if length == 6 && string(value[:4]) == portVLAN {
				n.VLAN = binary.BigEndian.Uint16(value[4:])
			}
		}
	}
	return n, n.ChassisID != "" && n.PortID != ""
}

// lldpID formats a chassis or port ID. For both kinds of ID, the subtype of a network address is
// macSubtype+1.
func lldpID(value []byte, macSubtype byte) string {
	if len(value) < 2 {
		return ""
	}
	if value[0] == macSubtype {
		return net.HardwareAddr(value[1:]).String()
	}
	if address, ok := netip.AddrFromSlice(value[2:]); ok && value[0] == macSubtype+1 {
		return address.String()
	}
	return lldpText(value[1:])
}

// lldpText returns printable text as it is, and anything else in hexadecimal.
func lldpText(value []byte) string {
	text := strings.TrimRight(string(value), "\x00 \r\n")
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return hex.EncodeToString(value)
	}
	return text
}
