// Package networkkind declares the kinds of the feature network:
// tenant networks, their routers, security groups and external addresses, BGP and VPNs.
package networkkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		BGP,
		DNSZone,
		ExternalNetwork,
		FloatingIP,
		NAT64,
		Network,
		OVN,
		Router,
		SecurityGroup,
		TrafficMirror,
		VirtualIP,
		VPN,
	}
}
