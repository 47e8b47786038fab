// Package traffickind declares the kinds of the feature traffic:
// load balancers, their addresses and certificates, the service mesh and peering.
package traffickind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		AddressPool,
		ACMEIssuer,
		ExportedService,
		LoadBalancer,
		PeerGateway,
		Peering,
		ServicePolicy,
		ServiceRoute,
	}
}
