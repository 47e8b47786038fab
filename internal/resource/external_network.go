package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// ExternalNetwork is the kind "external_network".
var ExternalNetwork = &Kind[*berthv1.ExternalNetwork]{
	Info: Info{
		Name: "external_network", Description: "A physical network that provides outside access and floating IPs.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"external_network"},
	},
	Example: &berthv1.ExternalNetwork{
		Physical: &berthv1.PhysicalNetwork{Name: "uplink"}, Subnets: []string{"203.0.113.0/24"}, Ranges: []string{"203.0.113.10-203.0.113.99"},
	},
}
