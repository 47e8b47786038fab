package tenantnet

import (
	"net/netip"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ReservedMACPrefix starts the MAC addresses of Berth's routers and DNS servers.
const ReservedMACPrefix = "02:be:"

// Range is a range of addresses, including both ends.
type Range struct{ First, Last netip.Addr }

// Contains reports whether a is in the range.
func (r Range) Contains(a netip.Addr) bool { return !a.Less(r.First) && !r.Last.Less(a) }

// Overlaps reports whether two ranges have an address in common.
func (r Range) Overlaps(o Range) bool { return !r.Last.Less(o.First) && !o.Last.Less(r.First) }

// Size returns the number of addresses. It is approximate above 2^53.
func (r Range) Size() (n float64) {
	first, last := r.First.As16(), r.Last.As16()
	for i := range first {
		n = n*256 + float64(last[i]) - float64(first[i])
	}
	return n + 1
}

// Span returns all addresses of a prefix.
func Span(p netip.Prefix) Range {
	b := p.Masked().Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return Range{p.Masked().Addr(), last}
}

// Hosts returns the addresses of a prefix without the first one, and without IPv4's broadcast address.
func Hosts(p netip.Prefix) Range {
	r := Span(p)
	if r.Last.Is4() {
		r.Last = r.Last.Prev()
	}
	return Range{r.First.Next(), r.Last}
}

// Assignable reports whether a workload may have an address of the subnet.
func (s Subnet) Assignable(a netip.Addr) bool {
	return Range{s.DNS.Next(), Hosts(s.Prefix).Last}.Contains(a) && !slices.Contains(s.reserved(), a)
}

// reserved returns the addresses, in ascending order, that are reserved wherever they are in the subnet.
func (s Subnet) reserved() []netip.Addr {
	all := []netip.Addr{s.Router}
	for _, f := range s.Former {
		if all = append(all, f.Prefix.Addr(), f.Gateway, f.DNS); f.DNS.Is4() {
			all = append(all, Span(f.Prefix).Last)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return all
}

// Pool returns the subnet's addresses that are assigned automatically, in ascending order.
func (s Subnet) Pool(network *berthv1.TenantNetwork) (pool []Range) {
	whole := Range{s.DNS.Next(), Hosts(s.Prefix).Last}
	var ranges []Range
	for _, text := range network.GetRanges() {
		if first, last, ok := ParseRange(text); ok && s.Prefix.Contains(first) {
			ranges = append(ranges, Range{first, last})
		}
	}
	if ranges == nil {
		ranges = []Range{whole}
	}
	for _, r := range ranges {
		if r.First.Less(whole.First) {
			r.First = whole.First
		}
		if whole.Last.Less(r.Last) {
			r.Last = whole.Last
		}
		for _, a := range s.reserved() {
			if r.Contains(a) {
				pool, r.First = append(pool, Range{r.First, a.Prev()}), a.Next()
			}
		}
		pool = append(pool, r)
	}
	pool = slices.DeleteFunc(pool, func(r Range) bool { return r.Last.Less(r.First) })
	slices.SortFunc(pool, func(a, b Range) int { return a.First.Compare(b.First) })
	return pool
}
