package dns

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxAliases limits the CNAME records that one query follows.
const maxAliases = 8

// Tenant describes a client on tenant networks. It sees only the names of its namespace, and no
// other client sees tenant addresses.
type Tenant struct {
	Namespace string
	// Networks are the client's networks, in order of preference.
	Networks []string
	// Subnets are the prefixes of Networks. Reverse lookups in them are never forwarded.
	Subnets []netip.Prefix
	// Zones are the private zones of Networks. Of two with the same domain, the first answers.
	Zones []*Zone
	// NAT64, if valid, is the /96 in which the client reaches IPv4 addresses.
	NAT64 netip.Prefix
}

// sees reports whether a name can exist for t, which is nil for a client on the nodes' network.
func (t *Tenant) sees(n name) bool {
	switch n.kind {
	case nodeName:
		return t == nil
	case serviceName, importName:
		return t == nil || n.namespace == t.Namespace
	case instanceName:
		return t != nil && n.namespace == t.Namespace
	}
	return true
}

// offered returns the virtual IP of a service, or else its instances. A name with a tag has only instances.
// So does a service that shares a network with t, if the virtual IP is on another one.
func (t *Tenant) offered(n name, data *berthv1.Known) []*berthv1.ServiceInstance {
	v := data.GetVirtualIp()
	if v != nil && v.GetNetwork() == "" && n.tag == "" { // a load balancer's addresses from a pool
		return []*berthv1.ServiceInstance{v}
	}
	if t == nil || v == nil || n.tag != "" {
		return data.GetInstances()
	}
	shared := func(i *berthv1.ServiceInstance) bool {
		return slices.ContainsFunc(i.GetAddresses(), func(a *berthv1.TenantAddress) bool { return slices.Contains(t.Networks, a.GetNetwork()) })
	}
	if !shared(v) && slices.ContainsFunc(data.GetInstances(), shared) {
		return data.GetInstances()
	}
	return []*berthv1.ServiceInstance{v}
}

// gateways returns the replicas of the peer gateways that are on t's networks, which may be the nodes' network.
func (t *Tenant) gateways(replicas []*berthv1.ServiceInstance) []*berthv1.ServiceInstance {
	if t == nil {
		return replicas
	}
	return slices.DeleteFunc(slices.Clone(replicas), func(i *berthv1.ServiceInstance) bool { return !slices.Contains(t.Networks, i.GetNetwork()) })
}

// visible returns the instances that t, which may be nil, sees. An instance on tenant networks
// keeps its addresses on one of them: the first that it shares with t, or else its own first.
func (t *Tenant) visible(instances []*berthv1.ServiceInstance) (out []*berthv1.ServiceInstance) {
	for _, i := range instances {
		if i.GetNetwork() == "" {
			out = append(out, i)
			continue
		}
		if t == nil {
			continue
		}
		for _, network := range append(slices.Clip(t.Networks), i.GetNetwork()) {
			on := slices.DeleteFunc(slices.Clone(i.GetAddresses()), func(a *berthv1.TenantAddress) bool { return a.GetNetwork() != network })
			if len(on) > 0 {
				out = append(out, &berthv1.ServiceInstance{Address: on[0].GetAddress(), Addresses: on, Port: i.GetPort(), Tags: i.GetTags(), Ready: i.GetReady()})
				break
			}
		}
	}
	return out
}

// tenantReverse returns the name of the instance that has an address. Networks of a namespace may
// overlap, so the client's own take precedence.
func (s *Server) tenantReverse(ctx context.Context, q dns.Question, address netip.Addr) (a answer) {
	t := s.tenant
	local := slices.ContainsFunc(t.Subnets, func(p netip.Prefix) bool { return p.Contains(address) })
	data, err := s.cfg.Catalog.Lookup(ctx, berthv1.TenantAddressTopic(t.Namespace, address.String()))
	for _, i := range data.GetInstances() {
		target := i.GetService() + "." + t.Namespace + "." + zone
		if berthv1.IsDomainName(target) && (!local || slices.Contains(t.Networks, i.GetNetwork())) {
			a.answer = append(a.answer, &dns.PTR{Hdr: s.header(q.Name, dns.TypePTR), Ptr: target})
		}
	}
	switch {
	case len(a.answer) > 0 && (q.Qtype == dns.TypePTR || q.Qtype == dns.TypeANY):
		return a
	case len(a.answer) > 0:
		return answer{}
	case !local:
		return answer{rcode: dns.RcodeRefused}
	case err != nil:
		return answer{rcode: dns.RcodeServerFailure}
	}
	return answer{rcode: dns.RcodeNameError}
}

// zoneOf returns the most specific private zone that contains a name, or nil.
func (t *Tenant) zoneOf(qname string) (best *Zone) {
	if dns.IsSubDomain(zone, qname) {
		return nil
	}
	for _, z := range t.Zones {
		if dns.IsSubDomain(z.origin, qname) && (best == nil || len(z.origin) > len(best.origin)) {
			best = z
		}
	}
	return best
}

// resolvePrivate answers from the client's private zones, and otherwise like resolvePublic. It
// follows at most aliases CNAME records, wherever they lead.
func (f *Forwarder) resolvePrivate(ctx context.Context, client net.Addr, q *dns.Msg, aliases int) *dns.Msg {
	question := q.Question[0]
	z := f.Tenant.zoneOf(question.Name)
	if z == nil {
		return f.resolvePublic(ctx, client, q)
	}
	m := new(dns.Msg).SetReply(q)
	m.Compress, m.Authoritative, m.RecursionAvailable = true, true, true
	if q.IsEdns0() != nil {
		m.SetEdns0(maxUDPSize, false)
	}
	if m.Answer, m.Rcode = z.lookup(question); len(m.Answer) == 0 {
		m.Ns = []dns.RR{z.soa()}
		return m
	}
	alias, ok := m.Answer[0].(*dns.CNAME)
	if !ok || question.Qtype == dns.TypeCNAME || question.Qtype == dns.TypeANY {
		return m
	}
	rest := &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeServerFailure}}
	if aliases > 0 {
		next := q.Copy()
		next.Question[0].Name = alias.Target
		rest = f.resolvePrivate(ctx, client, next, aliases-1)
	}
	m.Rcode, m.Truncated, m.Answer, m.Ns = rest.Rcode, rest.Truncated, append(m.Answer, rest.Answer...), rest.Ns
	if m.Rcode == dns.RcodeServerFailure {
		m.Authoritative, m.Answer = false, nil
	}
	return m
}
