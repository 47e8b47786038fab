package topology

import (
	"slices"
	"strconv"
	"strings"
)

// PortRange is a range of ports, optionally limited to one protocol or address.
type PortRange struct {
	First, Last uint16
	// Protocol is "tcp", "udp", or empty for both.
	Protocol string
	// Address is an IP address in canonical form, or empty for all addresses. "0.0.0.0" and "::"
	// are all addresses of one IP version.
	Address string
}

// Conflicts reports whether the numbers, protocols and addresses of two ranges all overlap.
func (r PortRange) Conflicts(o PortRange) bool {
	if r.First > o.Last || o.First > r.Last || r.Protocol != o.Protocol && r.Protocol != "" && o.Protocol != "" {
		return false
	}
	return r.Address == o.Address || covers(r.Address, o.Address) || covers(o.Address, r.Address)
}

// covers reports whether wildcard is a wildcard address that includes address.
func covers(wildcard, address string) bool {
	if strings.Contains(address, ":") {
		return wildcard == "" || wildcard == "::"
	}
	return wildcard == "" || wildcard == "0.0.0.0"
}

// Plain reports whether r is one port for both protocols on all addresses, as in Grant.Ports.
func (r PortRange) Plain() bool { return r == PortRange{First: r.First, Last: r.First} }

// AddPorts adds r to Ports if it is plain, and otherwise to PortRanges.
func (g *Grant) AddPorts(r PortRange) {
	if r.Plain() {
		g.Ports = append(g.Ports, r.First)
	} else {
		g.PortRanges = append(g.PortRanges, r)
	}
}

// AllPorts returns Ports and PortRanges as one new list.
func (g *Grant) AllPorts() []PortRange {
	all := slices.Clone(g.PortRanges)
	for _, p := range g.Ports {
		all = append(all, PortRange{First: p, Last: p})
	}
	return all
}

// RangeFree reports whether a range can be granted. It ignores Machine.HostPorts.
func (u *Usage) RangeFree(r PortRange) bool { return r.First != 0 && u.lastTaken(r) == 0 }

// NextRange returns the lowest free range of dynamic ports that starts at r.First or above and
// has the length, protocol and address of r. The range conflicts with no entry of
// Machine.HostPorts or of avoid.
func (u *Usage) NextRange(r PortRange, avoid []PortRange) (PortRange, bool) {
	m, extra := u.machine, int(r.Last-r.First)
	for from := int(max(r.First, m.MinPort)); from <= int(m.MaxPort); {
		r.First = u.ports.NextFree(&m.Reserved, uint16(from), m.MaxPort)
		if r.First == 0 || int(r.First)+extra > int(m.MaxPort) {
			break
		}
		r.Last = r.First + uint16(extra)
		taken := max(u.lastTaken(r), lastConflict(m.HostPorts, r), lastConflict(avoid, r))
		if taken == 0 {
			return r, true
		}
		from = int(taken) + 1
	}
	return PortRange{}, false
}

// lastTaken returns the last port of the highest grant or reservation that conflicts with r, or 0.
func (u *Usage) lastTaken(r PortRange) uint16 {
	last := max(u.ports.lastIn(r.First, r.Last), u.machine.Reserved.lastIn(r.First, r.Last))
	if u.extra != nil {
		last = max(last, lastConflict(u.extra.ranges, r))
	}
	return last
}

func lastConflict(ranges []PortRange, r PortRange) (last uint16) {
	for i := range ranges {
		if ranges[i].Last > last && ranges[i].Conflicts(r) {
			last = ranges[i].Last
		}
	}
	return last
}

// addRanges adds all ranges or none.
func (u *Usage) addRanges(ranges []PortRange) *Shortfall {
	for i, r := range ranges {
		if !u.RangeFree(r) {
			u.releaseRanges(ranges[:i])
			return &Shortfall{Resource: Port, Cell: NodeWide, What: strconv.Itoa(int(r.First)), Wanted: 1}
		}
		u.ensureExtra().ranges = append(u.ensureExtra().ranges, r)
	}
	return nil
}

func (u *Usage) releaseRanges(ranges []PortRange) {
	for _, r := range ranges {
		if i := slices.Index(u.extra.ranges, r); i >= 0 {
			u.extra.ranges = slices.Delete(u.extra.ranges, i, i+1)
		}
	}
}
