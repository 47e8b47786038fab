package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// DNSZone is the kind "dns_zone".
var DNSZone = &Kind[*berthv1.DNSZone]{
	Info: Info{
		Name: "dns_zone", Description: "A private DNS zone.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"dns_zone"},
	},
	Example: &berthv1.DNSZone{Domain: "corp.example", Networks: []string{"shop"}},
}
