package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// OVN is the kind "ovn".
var OVN = &Kind[*berthv1.OVN]{
	Info: Info{
		Name: "ovn", Description: "Enables tenant networks.",
		Scope: Cluster, FixedName: "default", Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"ovn"},
	},
	Example: &berthv1.OVN{UnderlayMtu: 1500},
}
