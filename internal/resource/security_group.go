package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// SecurityGroup is the kind "security_group".
var SecurityGroup = &Kind[*berthv1.SecurityGroup]{
	Info: Info{
		Name: "security_group", Description: "Stateful rules that allow traffic.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"security_group"},
		UsedBy: attached((*berthv1.NetworkAttach).GetSecurityGroups),
	},
	Example: &berthv1.SecurityGroup{Ingress: []*berthv1.SecurityRule{{Ports: []string{"443/tcp"}}}},
}
