package networkkind

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ParsePoolRange parses a range, an address, or a CIDR, of which it omits the addresses that may be
// a subnet's own or its broadcast address.
func ParsePoolRange(text string) (tenantnet.Range, error) {
	if !strings.Contains(text, "/") {
		first, last, ok := tenantnet.ParseRange(text)
		if !ok {
			return tenantnet.Range{}, fmt.Errorf("invalid range %.80q", text)
		}
		return tenantnet.Range{First: first, Last: last}, nil
	}
	p, err := tenantnet.ParsePrefix(text)
	switch {
	case err != nil:
		return tenantnet.Range{}, err
	case p.IsSingleIP():
		return tenantnet.Range{First: p.Addr(), Last: p.Addr()}, nil
	case p.Bits() == p.Addr().BitLen()-1:
		return tenantnet.Range{First: p.Addr(), Last: p.Addr().Next()}, nil
	}
	return tenantnet.Hosts(p), nil
}

// PoolRanges returns the ranges of a valid pool.
func PoolRanges(p *berthv1.AddressPool) (ranges []tenantnet.Range) {
	for _, text := range p.GetRanges() {
		r, _ := ParsePoolRange(text)
		ranges = append(ranges, r)
	}
	return ranges
}

// StoredRanges returns the ranges of a stored pool or external network.
func StoredRanges(r *berthv1.Resource) []tenantnet.Range {
	return PoolRanges(&berthv1.AddressPool{Ranges: resource.StringsOf(r.GetSpec().GetFields()["ranges"])})
}

// AdmitRanges refuses ranges that overlap those of another resource of the kinds.
func AdmitRanges(a resource.Admission, ranges []tenantnet.Range, kinds ...string) error {
	for _, kind := range kinds {
		for r := range a.Resources(kind, "") {
			taken := slices.Clip(r.GetSpec().GetFields()["ranges"].GetListValue().GetValues())
			for _, block := range r.GetSpec().GetFields()["routed"].GetListValue().GetValues() {
				if via := block.GetStructValue().GetFields()["via"]; via != nil {
					taken = append(taken, via)
				}
			}
			for _, v := range taken {
				if other, _ := ParsePoolRange(v.GetStringValue()); r.Ref().Key() != a.Ref.Key() && slices.ContainsFunc(ranges, other.Overlaps) {
					return resource.Conflict("ranges", "the ranges overlap %s of %s", v.GetStringValue(), a.Describe(r))
				}
			}
		}
	}
	return nil
}
