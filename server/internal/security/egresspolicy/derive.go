package egresspolicy

import (
	"fmt"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxDenied bounds the denied prefixes, so that the status fits into a log entry.
const maxDenied = 768

// derive returns the rules for a spec and the cluster's networks.
func derive(spec *berthv1.EgressPolicy, n networks) *berthv1.EgressPolicyStatus {
	var published, hosts netipx.IPSetBuilder
	for _, r := range n.published {
		published.AddRange(netipx.IPRangeFrom(r.First, r.Last))
	}
	for _, ip := range n.hosts {
		if ip = ip.Unmap().WithZone(""); ip.IsGlobalUnicast() {
			hosts.Add(ip)
		}
	}
	for _, prefix := range prefixesOf(spec.GetDenyAddresses()) {
		hosts.AddPrefix(prefix)
	}
	published.RemoveSet(setOf(&hosts))
	internal := internalNetworks(n)
	internal.AddSet(setOf(&hosts))
	status := &berthv1.EgressPolicyStatus{
		Denied:    texts(without(setOf(internal), setOf(&published))),
		Allowed:   texts(prefixesOf(spec.GetAllowAddresses())),
		Published: texts(setOf(&published).Prefixes()),
	}
	endpoints := slices.Clone(n.endpoints)
	for _, text := range spec.GetAllowAddresses() {
		if endpoint, ok := securitykind.EgressEndpoint(text); ok {
			endpoints = append(endpoints, endpoint)
		}
	}
	slices.SortFunc(endpoints, netip.AddrPort.Compare)
	status.Endpoints = texts(slices.Compact(endpoints))
	return status
}

// internalNetworks returns the known subnets. The subnet of a private address outside them, such as a
// routed BMC's, is assumed to have the usual size.
func internalNetworks(n networks) *netipx.IPSetBuilder {
	b := &netipx.IPSetBuilder{}
	for _, subnet := range n.subnets {
		b.AddPrefix(subnet)
	}
	known := setOf(b)
	for _, ip := range n.hosts {
		if ip = ip.Unmap().WithZone(""); ip.IsPrivate() && !known.Contains(ip) {
			b.AddPrefix(widen(netip.PrefixFrom(ip, ip.BitLen()), 24))
		}
	}
	return b
}

// without returns the prefixes of denied that are not published. If there are too many, it denies
// larger networks instead of omitting any.
func without(denied, published *netipx.IPSet) (prefixes []netip.Prefix) {
	for _, bits := range []int{0, 28, 24, 20, 16} {
		var b netipx.IPSetBuilder
		for _, prefix := range denied.Prefixes() {
			if bits > 0 {
				prefix = widen(prefix, bits)
			}
			b.AddPrefix(prefix)
		}
		b.RemoveSet(published)
		if prefixes = setOf(&b).Prefixes(); len(prefixes) <= maxDenied {
			break
		}
	}
	return prefixes
}

// widen shortens an IPv4 prefix to at most bits. For IPv6, 24 stands for 64.
func widen(p netip.Prefix, bits int) netip.Prefix {
	if p.Addr().Is6() {
		bits = 2*bits + 16
	}
	return netip.PrefixFrom(p.Addr(), min(p.Bits(), bits)).Masked()
}

func setOf(b *netipx.IPSetBuilder) *netipx.IPSet {
	set, _ := b.IPSet() // the error reports invalid input, which was validated and which the set omits
	return set
}

func prefixesOf(addresses []string) (prefixes []netip.Prefix) {
	for _, text := range addresses {
		if prefix, ok := securitykind.EgressPrefix(text); ok {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

func texts[T fmt.Stringer](values []T) (list []string) {
	for _, v := range values {
		list = append(list, v.String())
	}
	return list
}
