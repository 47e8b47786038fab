package dns

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// answer is the response to a question.
type answer struct {
	rcode  int
	answer []dns.RR
	extra  []dns.RR
}

// answer resolves a question with the first reading of its name that exists. Only ready instances
// are returned.
func (s *Server) answer(ctx context.Context, q dns.Question) answer {
	missing := answer{rcode: dns.RcodeNameError}
	for _, n := range readings(q.Name, s.cfg.Region) {
		switch a := s.answerAs(ctx, q, n); a.rcode {
		case dns.RcodeServerFailure:
			missing = a
		case dns.RcodeNameError:
		default:
			return a
		}
	}
	return missing
}

func (s *Server) answerAs(ctx context.Context, q dns.Question, n name) answer {
	if !s.tenant.sees(n) {
		return answer{rcode: dns.RcodeNameError}
	}
	var topic *berthv1.Topic
	switch n.kind {
	case outside:
		return answer{rcode: dns.RcodeRefused}
	case invalidName:
		return answer{rcode: dns.RcodeNameError}
	case apex:
		return s.apex(q)
	case serverName:
		return s.selfAnswer(q)
	case addressName:
		return answer{answer: s.addresses(q, []netip.Addr{n.address})}
	case serviceName:
		topic = berthv1.ServiceTopic(n.namespace, n.service)
	case importName:
		topic = berthv1.ImportTopic(n.region, n.namespace, n.service)
	case nodeName:
		topic = berthv1.NodeTopic(n.node)
	case instanceName:
		topic = berthv1.InstanceTopic(n.namespace, n.service)
	case reverseName:
		if s.tenant != nil {
			return s.tenantReverse(ctx, q, n.address)
		}
		topic = berthv1.AddressTopic(n.address.String())
	}
	data, err := s.cfg.Catalog.Lookup(ctx, topic)
	if err != nil {
		return answer{rcode: dns.RcodeServerFailure}
	}
	switch n.kind {
	case serviceName, instanceName:
		return s.service(q, n, s.tenant.visible(s.tenant.offered(n, data)))
	case importName:
		return s.service(q, n, s.tenant.visible(s.tenant.gateways(data.GetInstances())))
	case nodeName:
		return s.node(q, data)
	}
	return s.reverse(q, data)
}

func (s *Server) apex(q dns.Question) answer {
	switch q.Qtype {
	case dns.TypeSOA:
		return answer{answer: []dns.RR{s.soa()}}
	case dns.TypeNS:
		return answer{answer: []dns.RR{&dns.NS{Hdr: s.header(zone, dns.TypeNS), Ns: nameserver}}}
	}
	return answer{}
}

// selfAnswer answers for the responder's own name, if it listens on a single address.
func (s *Server) selfAnswer(q dns.Question) answer {
	listen, err := netip.ParseAddrPort(s.cfg.Address)
	if err != nil || listen.Addr().IsUnspecified() {
		return answer{}
	}
	return answer{answer: s.addresses(q, []netip.Addr{listen.Addr()})}
}

// service answers with a service's instances, filtered by tag if the name has one. A name without
// instances does not exist. A name without ready instances exists and has no records.
func (s *Server) service(q dns.Question, n name, instances []*berthv1.ServiceInstance) answer {
	if n.tag != "" {
		instances = slices.DeleteFunc(slices.Clone(instances), func(i *berthv1.ServiceInstance) bool {
			return !slices.ContainsFunc(i.GetTags(), func(tag string) bool { return strings.EqualFold(tag, n.tag) })
		})
	}
	if len(instances) == 0 {
		return answer{rcode: dns.RcodeNameError}
	}
	var ready []*berthv1.ServiceInstance
	var addrs []netip.Addr
	for _, i := range instances {
		if a, err := netip.ParseAddr(i.GetAddress()); err == nil && i.GetReady() {
			ready, addrs = append(ready, i), append(addrs, a)
		}
	}
	if q.Qtype == dns.TypeSRV {
		return s.ports(q, ready, addrs)
	}
	for _, i := range ready { // the other family of a dual-stack network
		for _, other := range i.GetAddresses() {
			if a, err := netip.ParseAddr(other.GetAddress()); err == nil {
				addrs = append(addrs, a)
			}
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return answer{answer: s.addresses(q, slices.Compact(addrs))}
}

// ports returns the instances' SRV records in random order, with their address records.
func (s *Server) ports(q dns.Question, instances []*berthv1.ServiceInstance, addrs []netip.Addr) (a answer) {
	seen := map[netip.Addr]bool{}
	for _, i := range rand.Perm(len(instances)) {
		if instances[i].GetPort() == 0 {
			continue
		}
		target := targetOf(addrs[i])
		a.answer = append(a.answer, &dns.SRV{Hdr: s.header(q.Name, dns.TypeSRV), Priority: 1, Weight: 1, Port: uint16(instances[i].GetPort()), Target: target})
		if !seen[addrs[i]] {
			seen[addrs[i]] = true
			a.extra = append(a.extra, s.address(target, addrs[i]))
		}
	}
	return a
}

func (s *Server) node(q dns.Question, data *berthv1.Known) answer {
	addr, err := netip.ParseAddr(data.GetNodeAddress())
	switch {
	case data.GetNodeName() == "":
		return answer{rcode: dns.RcodeNameError}
	case err != nil:
		return answer{}
	}
	return answer{answer: s.addresses(q, []netip.Addr{addr})}
}

// reverse returns the node and the services that have an address. The responder is not
// authoritative for other addresses.
func (s *Server) reverse(q dns.Question, data *berthv1.Known) answer {
	var names []string
	if data.GetNodeName() != "" {
		names = append(names, data.GetNodeName()+".node."+zone)
	}
	for _, i := range s.tenant.visible(data.GetInstances()) {
		if name := i.GetService() + "." + i.GetNamespace() + "." + zone; i.GetReady() && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return answer{rcode: dns.RcodeRefused}
	}
	if q.Qtype != dns.TypePTR && q.Qtype != dns.TypeANY {
		return answer{}
	}
	var a answer
	for _, name := range names {
		a.answer = append(a.answer, &dns.PTR{Hdr: s.header(q.Name, dns.TypePTR), Ptr: dns.Fqdn(name)})
	}
	return a
}

// addresses returns the records of the queried type in random order.
func (s *Server) addresses(q dns.Question, addrs []netip.Addr) []dns.RR {
	var records []dns.RR
	for _, i := range rand.Perm(len(addrs)) {
		is4 := addrs[i].Unmap().Is4()
		if q.Qtype == dns.TypeANY || q.Qtype == dns.TypeA && is4 || q.Qtype == dns.TypeAAAA && !is4 {
			records = append(records, s.address(q.Name, addrs[i]))
		}
	}
	return records
}

func (s *Server) address(owner string, a netip.Addr) dns.RR {
	if a = a.Unmap(); a.Is4() {
		return &dns.A{Hdr: s.header(owner, dns.TypeA), A: a.AsSlice()}
	}
	return &dns.AAAA{Hdr: s.header(owner, dns.TypeAAAA), AAAA: a.AsSlice()}
}

func (s *Server) header(owner string, t uint16) dns.RR_Header {
	return dns.RR_Header{Name: owner, Rrtype: t, Class: dns.ClassINET, Ttl: uint32(s.cfg.TTL.Seconds())}
}

// nameserver is the name of the responder on every agent.
const nameserver = "ns." + zone

// soa accompanies empty answers, so that they can be cached like others (RFC 2308).
func (s *Server) soa() dns.RR {
	ttl := uint32(s.cfg.TTL.Seconds())
	h := s.header(zone, dns.TypeSOA)
	return &dns.SOA{Hdr: h, Ns: nameserver, Mbox: "hostmaster." + zone, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: ttl}
}
