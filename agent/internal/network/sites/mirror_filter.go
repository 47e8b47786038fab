package sites

import (
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// exemptPriority has, by hook, the priority of the filter that exempts the copies of any mirror. Without it, two
// instances that mirror to each other would copy one packet forever. The mirrors' own filters follow it. The
// hooks share no priority, because the kernel would list such u32 filters under both.
var exemptPriority = map[uint32]uint16{netlink.HANDLE_MIN_INGRESS: 0xbe00, netlink.HANDLE_MIN_EGRESS: 0xbf00}

// filterMu serializes the mirrors of a device, each of which takes the next free priority.
var filterMu sync.Mutex

// setCopying starts or stops copying the packets at a tc hook of a device to a tunnel's device. It also removes
// the filters of tunnels that are gone. A missing device is no error.
func setCopying(device string, hook uint32, tunnel int, on bool) error {
	filterMu.Lock()
	defer filterMu.Unlock()
	link, err := netlink.LinkByName(device)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	} else if err != nil {
		return err
	}
	filters, err := netlink.FilterList(link, hook)
	if err != nil {
		return err
	}
	at := func(priority uint16) *netlink.U32 {
		return &netlink.U32{FilterAttrs: netlink.FilterAttrs{LinkIndex: link.Attrs().Index, Parent: hook, Priority: priority, Protocol: unix.ETH_P_ALL}}
	}
	var kept []uint16
	exempt, present := exemptPriority[hook], false
	for _, f := range filters {
		if to, ok := copiesTo(f, exempt); ok && (to == 0 || to == tunnel && !on) {
			err = errors.Join(err, netlink.FilterDel(at(f.Attrs().Priority)))
		} else {
			kept, present = append(kept, f.Attrs().Priority), present || to == tunnel
		}
	}
	if !on && slices.Equal(kept, []uint16{exempt}) {
		return errors.Join(err, netlink.FilterDel(at(exempt)))
	}
	if err == nil && on && !slices.Contains(kept, exempt) {
		err = addExemption(at(exempt))
	}
	if err != nil || !on || present {
		return err
	}
	filter := at(exempt + 1)
	for slices.Contains(kept, filter.Priority) {
		filter.Priority++
	}
	filter.Actions = []netlink.Action{&netlink.MirredAction{
		ActionAttrs:  netlink.ActionAttrs{Action: netlink.TC_ACT_UNSPEC}, // continues with the next filter
		MirredAction: netlink.TCA_EGRESS_MIRROR, Ifindex: tunnel,
	}}
	return netlink.FilterAdd(filter)
}

// copiesTo returns the index of the tunnel of a mirror's filter, which is 0 after the tunnel's removal.
func copiesTo(f netlink.Filter, exempt uint16) (int, bool) {
	if u32, ok := f.(*netlink.U32); ok && u32.Priority > exempt && len(u32.Actions) == 1 {
		if action, ok := u32.Actions[0].(*netlink.MirredAction); ok {
			return action.Ifindex, true
		}
	}
	return 0, false
}

func addExemption(filter *netlink.U32) error {
	qdisc := &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: filter.LinkIndex, Parent: netlink.HANDLE_CLSACT, Handle: netlink.MakeHandle(0xffff, 0)}}
	if err := netlink.QdiscAdd(qdisc); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	const sourceMAC = -8 // relative to the network header
	prefix, _ := net.ParseMAC(tenantnet.MirrorMACPrefix + "00:00")
	filter.ClassId = 1 // any class ends the search, and passes the packet
	filter.Sel = &netlink.TcU32Sel{Flags: netlink.TC_U32_TERMINAL, Keys: []netlink.TcU32Key{{Off: sourceMAC, Mask: 0xffffffff, Val: binary.BigEndian.Uint32(prefix)}}}
	return netlink.FilterAdd(filter)
}
