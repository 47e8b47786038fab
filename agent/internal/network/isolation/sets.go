package isolation

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"go4.org/netipx"
	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var protocolNumbers = map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP}

// addSet adds a set whose keys are the concatenation of the fields.
func (t *table) addSet(name string, fields ...field) *set {
	s := &set{Set: &nftables.Set{Table: t.Table, ID: uint32(len(t.Sets) + 1), Name: name, KeyType: fields[0].kind}}
	if len(fields) > 1 {
		var kinds []nftables.SetDatatype
		for _, f := range fields {
			kinds = append(kinds, f.kind)
		}
		s.Set.KeyType = nftables.MustConcatSetType(kinds...)
	}
	t.Sets = append(t.Sets, s)
	return s
}

// key concatenates values. Each starts at a multiple of 4 bytes.
func key(values ...[]byte) (all []byte) {
	if len(values) == 1 {
		return values[0]
	}
	for _, v := range values {
		all = append(append(all, v...), make([]byte, -len(v)&3)...)
	}
	return all
}

func (s *set) add(values ...[]byte) {
	k := key(values...)
	if !slices.ContainsFunc(s.Elements, func(e nftables.SetElement) bool { return bytes.Equal(e.Key, k) }) {
		s.Elements = append(s.Elements, nftables.SetElement{Key: k})
	}
}

func interfaceName(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}

// addAddresses adds a set of the family's addresses of the members that pass a filter.
func (t *table) addAddresses(name string, f family, members []Member, keep func(Member) bool) *set {
	s := t.addSet(name+f.suffix, f.source)
	for _, m := range members {
		for _, a := range m.Addresses {
			if f.has(a) && keep(m) {
				s.add(a.AsSlice())
			}
		}
	}
	return s
}

// addScopes adds a set of the family's addresses for each namespace.
func (t *table) addScopes(f family, members []Member) (sets []*set) {
	scopes := map[string][]Member{}
	for _, m := range members {
		if m.Scope != "" && slices.ContainsFunc(m.Addresses, f.has) {
			scopes[m.Scope] = append(scopes[m.Scope], m)
		}
	}
	for i, scope := range slices.Sorted(maps.Keys(scopes)) {
		sets = append(sets, t.addAddresses(fmt.Sprintf("namespace%d-ip", i), f, scopes[scope], func(Member) bool { return true }))
	}
	return sets
}

// addPrefixes adds a set of the family's prefixes, which may overlap.
func (t *table) addPrefixes(name string, f family, prefixes []netip.Prefix) *set {
	s := t.addSet(name+f.suffix, f.destination)
	s.Set.Interval = true
	var covering netip.Prefix
	for _, p := range slices.SortedFunc(slices.Values(prefixes), netip.Prefix.Compare) { // a prefix precedes its parts
		if !f.has(p.Addr()) || covering.Contains(p.Addr()) {
			continue
		}
		covering = p
		s.Elements = append(s.Elements, nftables.SetElement{Key: p.Masked().Addr().AsSlice()})
		if end := netipx.PrefixLastIP(p).Next(); end.IsValid() { // invalid at the end of the address space
			s.Elements = append(s.Elements, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	return s
}

// addPorts adds a set of the family's addresses, protocols and ports. The ranges must be disjoint.
func (t *table) addPorts(name string, f family, ranges []berthv1.PortRange) *set {
	s := t.addSet(name+f.suffix, f.destination, protocol, destinationPort)
	s.Set.Interval, s.Set.Concatenation = true, true
	for _, r := range ranges {
		a, err := netip.ParseAddr(r.Address)
		if err != nil || !f.has(a) {
			continue
		}
		for _, name := range r.Protocols() {
			number := []byte{protocolNumbers[name]}
			s.Elements = append(s.Elements, nftables.SetElement{
				Key: key(a.AsSlice(), number, uint16Bytes(r.First)), KeyEnd: key(a.AsSlice(), number, uint16Bytes(r.Last)),
			})
		}
	}
	return s
}
