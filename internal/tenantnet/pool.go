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

// Hosts returns the addresses of a prefix without the first one, and without IPv4's broadcast address.
func Hosts(p netip.Prefix) Range {
	b := p.Masked().Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	if last.Is4() {
		last = last.Prev()
	}
	return Range{p.Masked().Addr().Next(), last}
}

// Assignable reports whether a workload may have an address of the subnet.
func (s Subnet) Assignable(a netip.Addr) bool {
	return Range{s.DNS.Next(), Hosts(s.Prefix).Last}.Contains(a) && a != s.Router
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
		if r.Contains(s.Router) {
			pool, r.First = append(pool, Range{r.First, s.Router.Prev()}), s.Router.Next()
		}
		pool = append(pool, r)
	}
	pool = slices.DeleteFunc(pool, func(r Range) bool { return r.Last.Less(r.First) })
	slices.SortFunc(pool, func(a, b Range) int { return a.First.Compare(b.First) })
	return pool
}
