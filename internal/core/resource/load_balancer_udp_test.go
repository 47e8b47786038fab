package resource_test

import (
	"testing"

	"github.com/berthd/berth/internal/traffic/traffickind"
)

func TestUDPListenerValidation(t *testing.T) {
	const route = `"routes": [{"service": "dns"}]`
	for text, want := range map[string]string{
		route + `, "allow_from": ["10.0.0.0/8"], "idle_timeout": "5s"`:     "",
		route + `}, {"name": "b", "port": 53, "protocol": "tcp", ` + route: "",
		route + `}, {"name": "b", "port": 53, "protocol": "udp", ` + route: "already uses port 53",
		route + `, "tls": {}`:                                  "tls has no effect on a udp listener",
		route + `, "mesh_service": "m"`:                        "mesh_service has no effect",
		route + `, "max_connections": 20001`:                   "at most 20000 flows",
		`"routes": [{"service": "dns", "balance": "hash"}]`:    "",
		`"routes": [{"service": "dns", "host": "a.example"}]`:  "host has no effect",
		`"routes": [{"service": "dns", "retries": 0}]`:         "retries has no effect",
		`"routes": [{"service": "dns"}, {"service": "other"}]`: "unreachable",
	} {
		check(t, traffickind.LoadBalancer, `"listeners": [{"name": "a", "port": 53, "protocol": "udp", `+text+`}]`, want)
	}
}

func TestDualStackValidation(t *testing.T) {
	for text, want := range map[string]string{
		`"dual_stack": true, "address": "192.0.2.1", "ipv6_address": "2001:db8::1"`: "",
		`"dual_stack": true, "address": "2001:db8::1"`:                              "address is the IPv4 address",
		`"dual_stack": true, "ipv6_address": "192.0.2.1"`:                           "not an IPv6 address",
		`"dual_stack": true, "ipv6_address": "::1"`:                                 "not a routable",
		`"ipv6_address": "2001:db8::1"`:                                             "without dual_stack",
	} {
		check(t, traffickind.LoadBalancer, `"listeners": [{"name": "a", "port": 80, "routes": [{"service": "web"}]}], `+text, want)
	}
}
