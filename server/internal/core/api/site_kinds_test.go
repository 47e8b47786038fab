package api

import (
	"cmp"
	"strings"
	"testing"
)

func TestSiteAdmission(t *testing.T) {
	c := newNetworkCluster(t)
	c.put("operator", "ovn/default", ``, 200, "")
	c.put("operator", "external_network/public", publicNetwork, 200, "")
	c.put("operator", "external_network/closed", `"physical": {"name": "uplink", "vlan": 7}, "subnets": ["192.0.2.0/24"], "ranges": ["192.0.2.9"], "namespaces": ["rival"]`, 200, "")
	c.put("shop", "network/a", `"subnets": ["10.1.0.0/24"]`, 200, "")
	c.put("shop", "network/b", `"subnets": ["10.2.0.0/24"]`, 200, "")
	c.put("shop", "router/r", `"networks": ["a"], "gateway": "public"`, 200, "")
	c.put("shop", "floating_ip/f", `"external_network": "public", "address": "203.0.113.20"`, 200, "")
	valid := map[string]string{
		"vpn":   `"router": "r", "external_network": "public", "remote_address": "198.51.100.7", "remote_subnets": ["192.168.0.0/16"], "key": "psk"`,
		"nat64": `"router": "r"`,
		"bgp": `"external_network": "public", "asn": 65010, "gateways": [{"name": "n1", "addresses": ["203.0.113.2"]}], ` +
			`"neighbors": [{"name": "b", "address": "203.0.113.1", "asn": 65000}]`,
	}
	// A step replaces a part of the kind's valid spec, or adds to it.
	for _, step := range []struct {
		who, path, old, text string
		status               int
		want                 string
	}{
		{"rival", "vpn/v", "", "", 404, "does not exist"},
		{"shop", "vpn/v", `"public"`, `"closed"`, 403, "may not use"},
		{"shop", "vpn/v", "", `"address": "203.0.113.20"`, 409, "is used by"},
		{"shop", "vpn/v", "", `"address": "203.0.113.1"`, 409, "outside the ranges"},
		{"shop", "vpn/v", "", `"address": "198.51.100.7"`, 400, "own address"},
		{"shop", "vpn/v", "", `"networks": ["b"]`, 409, "not on router"},
		{"shop", "vpn/v", "192.168.0.0/16", "10.0.0.0/8", 409, "overlaps 10.1.0.0/24"},
		{"shop", "vpn/v", "192.168.0.0/16", "203.0.113.0/25", 409, "external_network"},
		{"shop", "vpn/v", "192.168.0.0/16", "0.0.0.0/0", 400, "reserved"},
		{"shop", "vpn/v", "192.168.0.0/16", "198.51.100.0/24", 400, "contains the remote gateway"},
		{"shop", "vpn/v", "198.51.100.7", "127.0.0.1", 400, "not a routable"},
		{"shop", "vpn/v", `"psk"`, `"@issuing-ca"`, 400, "key"},
		{"shop", "vpn/v", "", `"remote_id": "%any"`, 400, "remote_id"},
		{"shop", "vpn/v", "", `"ike_proposals": ["des-md5-modp768"]`, 400, "unknown or repeated algorithm"},
		{"shop", "vpn/v", "", `"ike_proposals": ["aes256-sha256"]`, 400, "needs a group"},
		{"shop", "vpn/v", "", `"esp_proposals": ["aes256gcm16-sha256"]`, 400, "takes no hash"},
		{"shop", "vpn/v", "", `"ike_proposals": ["aes256gcm16-prfsha384-ecp384"], "esp_proposals": ["aes128-sha256"]`, 200, ""},
		{"shop", "vpn/w", "192.168.0.0/16", "192.168.7.0/24", 409, "of vpn"},
		{"shop", "network/a", "", `"subnets": ["192.168.1.0/24"]`, 409, "of vpn"},
		{"shop", "router/r", "", `"networks": ["a"], "routes": [{"to": "192.168.1.0/24", "via": "10.1.0.9"}]`, 409, "of vpn"},

		{"shop", "nat64/n", "", `"pool": "192.168.4.0/24"`, 409, "of vpn"},
		{"shop", "nat64/n", "", `"pool": "203.0.113.0/24"`, 409, "external_network"},
		{"shop", "nat64/n", "", `"pool": "fd00::/64"`, 400, "invalid pool"},
		{"shop", "nat64/n", "", `"prefix": "fd64::/64"`, 400, "invalid NAT64 prefix"},
		{"shop", "nat64/n", "", `"mappings": [{"ipv4": "100.127.0.1", "ipv6": "fd20::5"}]`, 400, "not an address of the pool"},
		{"shop", "nat64/n", "", `"mappings": [{"ipv4": "100.127.0.2", "ipv6": "fd20::5%\nmap"}]`, 400, "not the IPv6 address"},
		{"shop", "nat64/n", "", "", 200, "fd64:ff9b::/96"},
		{"shop", "nat64/m", "", `"prefix": "64:ff9b::/96"`, 409, "already has the NAT64 gateway"},

		{"shop", "bgp/e", "", "", 403, "cluster-write"},
		{"operator", "bgp/e", "65010", "23456", 400, "reserved"},
		{"operator", "bgp/e", "203.0.113.2", "203.0.113.50", 409, "outside the external network's ranges"},
		{"operator", "bgp/e", "203.0.113.2", "203.0.113.1", 400, "used twice"},
		{"operator", "bgp/e", "203.0.113.1", "198.51.100.1", 409, "shares no subnet"},
		{"operator", "bgp/e", "203.0.113.1", "203.0.113.20", 409, "shares no subnet"},
		{"operator", "bgp/e", "65000", `65000, "password": "hunter2"`, 400, "must name a variable"},
		{"operator", "bgp/e", "65000", `65000, "accept": ["fd00::/8"]`, 400, "different address families"},
		{"operator", "bgp/e", "", `"physical": {"name": "uplink", "vlan": 9}`, 400, "set together"},
		{"operator", "bgp/e", `.2"]}]`, `.2"], "peering_addresses": ["198.51.100.2/24"]}], "physical": {"name": "uplink", "vlan": 7}`, 409, "is used by"},
		{"operator", "bgp/e", "", `"subnets": [{"namespace": "shop", "within": "10.0.0.0/8"}, {"namespace": "rival", "within": "10.1.0.0/16"}]`, 400, "overlaps"},
		{"operator", "bgp/e", "", "", 200, `"hold_time":"9s"`},
		{"operator", "bgp/f", "", "", 409, "already has"},
		{"operator", "external_network/public", "", strings.Replace(publicNetwork, "113.10-", "113.2-", 1), 409, "would become invalid"},
		{"operator", "external_network/public", "", publicNetwork + `, "namespaces": ["shop"]`, 200, ""},
	} {
		kind, _, _ := strings.Cut(step.path, "/")
		spec := strings.Trim(valid[kind]+", "+step.text, ", ")
		if step.old != "" {
			spec = strings.Replace(valid[kind], step.old, step.text, 1)
		}
		t.Log(step.path, cmp.Or(step.text, "valid"))
		c.put(step.who, step.path, spec, step.status, step.want)
	}
	c.call("shop", "DELETE", "resources/router/r?namespace=shop", 409, "nat64/shop/n")
}
