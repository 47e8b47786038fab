package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// TrafficMirror is the kind "traffic_mirror".
var TrafficMirror = &Kind[*berthv1.TrafficMirror]{
	Info: Info{
		Name: "traffic_mirror", Description: "Copies the packets of workloads to a collector.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "cluster-write", Controllers: []string{"traffic_mirror"},
	},
	Example: &berthv1.TrafficMirror{Network: "shop", Collector: "192.0.2.9"},
}
