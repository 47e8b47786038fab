package dns

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// maxSynthesizedTTL applies if the empty answer has no SOA record (RFC 6147, 5.1.7).
const maxSynthesizedTTL = 600

// sharedAddresses is the range of RFC 6598, which is not public either.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// resolveTenant answers like resolvePrivate. For a name that has only A records, it synthesizes AAAA records
// in the client's NAT64 prefix (RFC 6147).
func (f *Forwarder) resolveTenant(ctx context.Context, client net.Addr, q *dns.Msg) *dns.Msg {
	m := f.resolvePrivate(ctx, client, q, maxAliases)
	isAAAA := func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeAAAA }
	validates := q.CheckingDisabled && q.IsEdns0() != nil && q.IsEdns0().Do() // it would reject the records
	if !f.Tenant.NAT64.IsValid() || q.Question[0].Qtype != dns.TypeAAAA || validates || m.Truncated || m.Rcode == dns.RcodeNameError {
		return m
	}
	if slices.ContainsFunc(m.Answer, isMapped) {
		m.Answer, m.AuthenticatedData = slices.DeleteFunc(slices.Clone(m.Answer), isMapped), false
	}
	if slices.ContainsFunc(m.Answer, isAAAA) {
		return m
	}
	ttl := uint32(maxSynthesizedTTL)
	for _, rr := range m.Ns {
		if soa, ok := rr.(*dns.SOA); ok {
			ttl = min(soa.Hdr.Ttl, soa.Minttl)
		}
	}
	v4 := q.Copy()
	v4.Question[0].Qtype = dns.TypeA
	a := f.resolvePrivate(ctx, client, v4, maxAliases)
	if a.Rcode == dns.RcodeServerFailure { // the client would cache the empty answer (RFC 6147, 5.1.6)
		a.Question = q.Question
		return a
	}
	var answer []dns.RR
	for _, rr := range a.Answer {
		switch rr := rr.(type) {
		case *dns.CNAME, *dns.DNAME:
			answer = append(answer, rr)
		case *dns.A:
			if address, ok := embed(f.Tenant.NAT64, rr.A); ok {
				answer = append(answer, &dns.AAAA{Hdr: dns.RR_Header{Name: rr.Hdr.Name, Rrtype: dns.TypeAAAA, Class: dns.ClassINET, Ttl: min(rr.Hdr.Ttl, ttl)}, AAAA: address})
			}
		}
	}
	if !a.Truncated && !slices.ContainsFunc(answer, isAAAA) {
		return m
	}
	a.Question, a.Answer, a.Ns, a.AuthenticatedData = q.Question, answer, nil, false
	return a
}

// isMapped reports whether a record has an address in ::ffff:0:0/96, which a client without IPv4 cannot
// reach (RFC 6147, 5.1.4).
func isMapped(rr dns.RR) bool {
	aaaa, ok := rr.(*dns.AAAA)
	return ok && aaaa.AAAA.To4() != nil
}

// embed returns an IPv4 address within a /96, unless the gateway does not translate it.
func embed(prefix netip.Prefix, ip net.IP) (net.IP, bool) {
	v4, _ := netip.AddrFromSlice(ip.To4())
	if !v4.IsGlobalUnicast() || prefix == tenantnet.WellKnownNAT64 && (v4.IsPrivate() || sharedAddresses.Contains(v4)) {
		return nil, false
	}
	return append(prefix.Addr().AsSlice()[:12], v4.AsSlice()...), true
}
