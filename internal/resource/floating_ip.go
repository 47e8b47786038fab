package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// FloatingIP is the kind "floating_ip".
var FloatingIP = &Kind[*berthv1.FloatingIP]{
	Info: Info{
		Name: "floating_ip", Description: "An address on an external network that leads to workloads.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"floating_ip"},
	},
	Example: &berthv1.FloatingIP{ExternalNetwork: "public", Target: "shop.web[0]"},
}
