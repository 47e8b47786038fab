package networkkind

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNetworkKindsRefuse(t *testing.T) {
	const subnet, zone = `"subnets": ["10.0.0.0/24"], `, `"domain": "corp.example", "records": `
	for _, test := range [][3]string{
		{"network", `"subnets": ["10.0.0.1/24"]`, "host bits"},
		{"network", `"subnets": ["10.0.0.0/30"]`, "between /8 and /29"},
		{"network", `"subnets": ["169.254.0.0/24"]`, "link-local"},
		{"network", `"subnets": ["10.0.0.0/24", "10.1.0.0/24"]`, "at most one IPv4"},
		{"network", `"subnets": ["fd00::/64"], "mtu": 1000`, "at least 1280"},
		{"network", subnet + `"ranges": ["10.0.0.9-10.0.1.9"]`, "not within"},
		{"network", subnet + `"ranges": ["10.0.0.9-10.0.0.20", "10.0.0.20"]`, "overlaps"},
		{"network", subnet + `"ranges": ["10.0.0.1-10.0.0.2"]`, "only reserved"},
		{"network", subnet + `"router_addresses": ["10.0.0.254"]`, "only a physical"},
		{"network", subnet + `"physical": {"name": "a:br0,b"}`, "invalid physical"},
		{"network", subnet + `"dns_servers": ["127.0.0.1"]`, "not a routable"},
		{"external_network", subnet + `"ranges": ["10.0.0.1-10.0.0.9"]`, "upstream router"},
		{"router", `"networks": ["other/a"]`, "without a namespace"},
		{"router", `"routes": [{"to": "::/0", "via": "10.0.0.9"}]`, "families"},
		{"security_group", `"ingress": [{"ports": ["80/tcp || 1"]}]`, "invalid ports"},
		{"security_group", `"ingress": [{"from": ["group:a) || (1"]}]`, "invalid group name"},
		{"security_group", `"ingress": [{"from": ["fe80::1%eth0"]}]`, "invalid CIDR"},
		{"security_group", `"egress": [{"from": ["10.0.0.0/8"]}]`, "cannot have from"},
		{"floating_ip", `"external_network": "e", "target": "shop.web"`, "invalid target"},
		{"floating_ip", `"external_network": "e", "target": "10.0.0.9"`, "must be named"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "2-1/tcp", "target": "a.b[0]"}]`, "invalid port"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "1-9/tcp", "target": "a.b[0]"}, {"port": "9/tcp"}]`, "forwarded twice"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "1-3/tcp", "to": 65534}]`, "above 65535"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "1-65535/udp"}]`, "65535 ports are forwarded"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "1-2/tcp", "target": "service:web"}]`, "has one port"},
		{"floating_ip", `"external_network": "e", "use_router_address": true, "target": "a.b[0]"`, "needs forward blocks"},
		{"floating_ip", `"external_network": "e", "use_router_address": true, "forwards": [{"port": "1/tcp"}]`, "needs network"},
		{"floating_ip", `"external_network": "e", "ipv6": true, "address": "192.0.2.1"`, "an IPv4 address"},
		{"external_network", `"subnets": ["10.0.0.0/24", "10.0.1.0/24"], "ranges": ["10.0.0.9-10.0.1.9"]`, "not within"},
		{"external_network", subnet + `"routed": [{"subnet": "10.0.0.0/28"}]`, "overlap"},
		{"external_network", subnet + `"routed": [{"subnet": "fd00::/64"}]`, "of its address family"},
		{"external_network", subnet + `"routed": [{"subnet": "10.9.0.0/28", "via": "10.0.0.1"}]`, "not the upstream"},
		{"external_network", subnet + `"ranges": ["10.0.0.5"], "routed": [{"subnet": "10.9.0.0/28", "via": "10.0.0.5"}]`, "outside the ranges"},
		{"traffic_mirror", `"network": "a"`, "either target or collector"},
		{"traffic_mirror", `"network": "a", "target": "other/ids.g[0]"`, "invalid target"},
		{"traffic_mirror", `"network": "a", "target": "192.0.2.1"`, "invalid target"},
		{"traffic_mirror", `"network": "a", "target": "ids.g[0]", "key": 16777215`, "less than"},
		{"floating_ip", `"external_network": "e", "forwards": [{"port": "1/tcp", "target": "service:web"}]`, "must be named"},
		{"floating_ip", `"external_network": "e", "network": "a", "target": "service:web"`, "invalid target"},
		{"virtual_ip", `"network": "a", "ports": ["1-2/tcp"]`, "single TCP or UDP"},
		{"virtual_ip", `"network": "a", "ports": ["1/tcp"], "addresses": ["10.0.0.8", "10.0.0.9"]`, "same family"},
		{"dns_zone", `"domain": "x.berth"`, "reserved"},
		{"dns_zone", zone + `[{"name": "a", "values": ["fd00::1"]}]`, "invalid A value"},
		{"dns_zone", zone + `[{"name": "a", "type": "MX", "values": ["10 a.\n$INCLUDE"]}]`, "invalid MX value"},
		{"dns_zone", zone + `[{"name": "a", "values": ["10.0.0.1"]}, {"name": "A", "type": "CNAME", "values": ["b"]}]`, "only record"},
		{"traffic_mirror", `"network": "a", "collector": "224.0.0.1"`, "not a routable"},
		{"ovn", `"external": {"northbound": ["tcp:a:1,unix:/x"]}`, "invalid database"},
	} {
		kind := resource.Lookup(test[0])
		spec := kind.New()
		if err := protojson.Unmarshal([]byte("{"+test[1]+"}"), spec); err != nil {
			t.Fatal(err)
		}
		if _, err := kind.Check(spec); err == nil || !strings.Contains(err.Error(), test[2]) {
			t.Errorf("%s {%s}: got %v, want %q", test[0], test[1], err, test[2])
		}
	}
}

// With lists that fill a request, comparing each router with each subnet would take minutes.
func TestLongListsAreRefusedBeforeTheyAreCompared(t *testing.T) {
	subnets, routers := slices.Repeat([]string{"10.0.0.0/24"}, 2000), slices.Repeat([]string{"invalid"}, 2000)
	for name, validate := range map[string]func() error{
		"network": func() error {
			return ValidateNetwork(&berthv1.TenantNetwork{Subnets: subnets, RouterAddresses: routers})
		},
		"external_network": func() error {
			return validateExternalNetwork(&berthv1.ExternalNetwork{Subnets: subnets, RouterAddresses: routers})
		},
	} {
		var err error
		if allocs := testing.AllocsPerRun(1, func() { err = validate() }); err == nil || allocs > 100_000 {
			t.Errorf("%s: %v after %.0f allocations", name, err, allocs)
		}
	}
}

func TestStatusColumn(t *testing.T) {
	r := &berthv1.Resource{Spec: resource.Encode(FloatingIP.Example), Status: &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.FloatingIPStatus{Address: "203.0.113.20"})}}
	if got := strings.Join(FloatingIP.Row(r), " "); got != "public shop.web[0] 203.0.113.20" {
		t.Errorf("row: %s", got)
	}
}
