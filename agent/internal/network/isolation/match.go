package isolation

import (
	"bytes"
	"encoding/binary"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// firstRegister is the first of the 32-bit registers, in which the fields of a key are adjacent.
const firstRegister = unix.NFT_REG32_00

// field is a value of a packet.
type field struct {
	kind nftables.SetDatatype
	load func(register uint32) []expr.Any
}

func meta(key expr.MetaKey, kind nftables.SetDatatype) field {
	return field{kind, func(r uint32) []expr.Any { return []expr.Any{&expr.Meta{Key: key, Register: r}} }}
}

func header(base expr.PayloadBase, offset uint32, kind nftables.SetDatatype) field {
	return field{kind, func(r uint32) []expr.Any {
		return []expr.Any{&expr.Payload{DestRegister: r, Base: base, Offset: offset, Len: kind.Bytes}}
	}}
}

func conntrack(key expr.CtKey) field {
	return field{nftables.TypeCTState, func(r uint32) []expr.Any { return []expr.Any{&expr.Ct{Key: key, Register: r}} }}
}

var (
	inPort, outPort = meta(expr.MetaKeyIIFNAME, nftables.TypeIFName), meta(expr.MetaKeyOIFNAME, nftables.TypeIFName)
	etherType       = meta(expr.MetaKeyPROTOCOL, nftables.TypeEtherType)
	protocol        = meta(expr.MetaKeyL4PROTO, nftables.TypeInetProto)
	destinationMAC  = header(expr.PayloadBaseLLHeader, 0, nftables.TypeEtherAddr)
	sourceMAC       = header(expr.PayloadBaseLLHeader, 6, nftables.TypeEtherAddr)
	arpSender       = header(expr.PayloadBaseNetworkHeader, 14, nftables.TypeIPAddr)
	destinationPort = header(expr.PayloadBaseTransportHeader, 2, nftables.TypeInetService)
	icmpType        = header(expr.PayloadBaseTransportHeader, 0, nftables.TypeICMP6Type)
	neighborTarget  = header(expr.PayloadBaseTransportHeader, 8, nftables.TypeIP6Addr)
)

// family is an IP version.
type family struct {
	suffix              string
	etherType           uint16
	source, destination field
}

var (
	ipv4     = family{"4", unix.ETH_P_IP, header(expr.PayloadBaseNetworkHeader, 12, nftables.TypeIPAddr), header(expr.PayloadBaseNetworkHeader, 16, nftables.TypeIPAddr)}
	ipv6     = family{"6", unix.ETH_P_IPV6, header(expr.PayloadBaseNetworkHeader, 8, nftables.TypeIP6Addr), header(expr.PayloadBaseNetworkHeader, 24, nftables.TypeIP6Addr)}
	families = []family{ipv4, ipv6}
)

func familyOf(a netip.Addr) family {
	if a.Is4() {
		return ipv4
	}
	return ipv6
}

func (f family) has(a netip.Addr) bool { return familyOf(a).suffix == f.suffix }
func (f family) match() []expr.Any     { return etherType.is(uint16Bytes(f.etherType)) }

// masked returns the field with only the bits of mask.
func (f field) masked(mask []byte) field {
	return field{f.kind, func(r uint32) []expr.Any {
		bits := make([]byte, f.kind.Bytes)
		copy(bits, mask)
		return append(f.load(r), &expr.Bitwise{SourceRegister: r, DestRegister: r, Len: f.kind.Bytes, Mask: bits, Xor: make([]byte, len(bits))})
	}}
}

// prefix returns the field with only its first n bytes.
func (f field) prefix(n int) field { return f.masked(bytes.Repeat([]byte{0xff}, n)) }

func (f field) compare(op expr.CmpOp, value []byte) []expr.Any {
	padded := make([]byte, f.kind.Bytes)
	copy(padded, value)
	return append(f.load(firstRegister), &expr.Cmp{Op: op, Register: firstRegister, Data: padded})
}

func (f field) is(value []byte) []expr.Any    { return f.compare(expr.CmpOpEq, value) }
func (f field) isNot(value []byte) []expr.Any { return f.compare(expr.CmpOpNeq, value) }

// hasAny matches if one of the bits of a field in host byte order is set.
func (f field) hasAny(bits uint32) []expr.Any {
	return f.masked(binary.NativeEndian.AppendUint32(nil, bits)).isNot(nil)
}

func (f field) within(p netip.Prefix) []expr.Any {
	mask := make([]byte, f.kind.Bytes)
	for i := range p.Bits() {
		mask[i/8] |= 0x80 >> (i % 8)
	}
	return f.masked(mask).is(p.Masked().Addr().AsSlice())
}

func (s *set) lookup(invert bool, fields []field) (all []expr.Any) {
	register := uint32(firstRegister)
	for _, f := range fields {
		all = append(all, f.load(register)...)
		register += (f.kind.Bytes + 3) / 4
	}
	return append(all, &expr.Lookup{SourceRegister: firstRegister, SetName: s.Set.Name, Invert: invert})
}

// has matches if the set has the concatenation of the fields, and lacks if it does not.
func (s *set) has(fields ...field) []expr.Any   { return s.lookup(false, fields) }
func (s *set) lacks(fields ...field) []expr.Any { return s.lookup(true, fields) }

func verdict(kind expr.VerdictKind) []expr.Any { return []expr.Any{&expr.Verdict{Kind: kind}} }

var accept, drop, back = verdict(expr.VerdictAccept), verdict(expr.VerdictDrop), verdict(expr.VerdictReturn)

// jump runs a chain and then continues.
func jump(c *chain) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: c.Chain.Name}}
}

func uint16Bytes(n uint16) []byte { return binary.BigEndian.AppendUint16(nil, n) }

func toPort(number byte, port uint16) []expr.Any {
	return append(protocol.is([]byte{number}), destinationPort.is(uint16Bytes(port))...)
}

func icmp(number, kind byte) []expr.Any {
	return append(protocol.is([]byte{number}), icmpType.is([]byte{kind})...)
}
