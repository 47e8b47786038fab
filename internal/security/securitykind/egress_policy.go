package securitykind

import (
	"net/netip"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxEgressEntries bounds each list of an egress policy, because its status must fit into a log entry.
const maxEgressEntries = 256

// EgressPolicy decides what tenants may reach. The leader creates it in a secured cluster, and
// every agent receives it.
var EgressPolicy = &resource.Kind[*berthv1.EgressPolicy]{
	Info: resource.Info{
		Name: "egress_policy", Description: "Exceptions to the addresses that tenants cannot reach, such as internal mirrors and receivers.",
		Scope: resource.Cluster, FixedName: "default", Since: 5, Read: "cluster-read", Write: "cluster-write", Order: resource.First,
		Controllers: []string{"egress"}, PrivateStatus: true,
	},
	Example:  &berthv1.EgressPolicy{AllowAddresses: []string{"10.0.0.20:443"}},
	Validate: validateEgressPolicy,
	Columns: []resource.Column[*berthv1.EgressPolicy]{
		{Title: "allow", Value: func(p *berthv1.EgressPolicy) string { return resource.Abridge(p.GetAllowAddresses()) }},
		{Title: "deny", Value: func(p *berthv1.EgressPolicy) string { return resource.Abridge(p.GetDenyAddresses()) }},
	},
}

// EgressPolicyRef names the cluster's only egress policy.
func EgressPolicyRef() *berthv1.ResourceRef { return EgressPolicy.Ref("", EgressPolicy.FixedName) }

// EgressStatus returns the rules of a stored egress policy, for egress.NewRules. r may be nil.
func EgressStatus(r *berthv1.Resource) *berthv1.EgressPolicyStatus {
	status := &berthv1.EgressPolicyStatus{}
	resource.DecodeStored(r.GetStatus().GetDetails(), status)
	return status
}

// EgressPrefix parses an IP address or a CIDR prefix of an egress policy.
func EgressPrefix(text string) (prefix netip.Prefix, ok bool) {
	prefix, err := netip.ParsePrefix(text)
	if ip, ipErr := netip.ParseAddr(text); ipErr == nil && ip.Zone() == "" {
		prefix, err = ip.Prefix(ip.BitLen())
	}
	return prefix.Masked(), err == nil && !prefix.Addr().Is4In6()
}

// EgressEndpoint parses an "IP:PORT" of an egress policy.
func EgressEndpoint(text string) (endpoint netip.AddrPort, ok bool) {
	endpoint, err := netip.ParseAddrPort(text)
	return endpoint, err == nil && endpoint.Port() != 0 && endpoint.Addr().Zone() == "" && !endpoint.Addr().Is4In6()
}

func validateEgressPolicy(p *berthv1.EgressPolicy) error {
	for _, text := range p.GetAllowAddresses() {
		_, isPrefix := EgressPrefix(text)
		if _, isEndpoint := EgressEndpoint(text); !isPrefix && !isEndpoint {
			return resource.Invalid("allow_addresses", "invalid address %.80q", text).
				WithRemedy(`use an IP address instead of a name, as in "10.0.0.20:443", "10.0.0.20" or "10.0.8.0/24"`)
		}
	}
	for _, text := range p.GetDenyAddresses() {
		if _, ok := EgressPrefix(text); !ok {
			return resource.Invalid("deny_addresses", "invalid address %.80q", text).WithRemedy(`use a value such as "10.0.0.20" or "10.0.8.0/24"`)
		}
	}
	if err := resource.CheckLength("allow_addresses", len(p.GetAllowAddresses()), maxEgressEntries); err != nil {
		return err
	}
	return resource.CheckLength("deny_addresses", len(p.GetDenyAddresses()), maxEgressEntries)
}
