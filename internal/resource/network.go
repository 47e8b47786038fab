package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// Network is the kind "network".
var Network = &Kind[*berthv1.TenantNetwork]{
	Info: Info{
		Name: "network", Description: "A layer 2 network that spans nodes.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"network"},
	},
	Example: &berthv1.TenantNetwork{Subnets: []string{"10.20.0.0/24", "fd20::/64"}},
}
