package jobspec

import (
	"fmt"
	"strings"
	"testing"
)

func TestNetworkRules(t *testing.T) {
	task := func(driver, config string) string {
		return fmt.Sprintf("task %q {; driver = %[1]q; config {; %s; }; };", driver, config)
	}
	process, container := task("exec", `command = "true"`), task("container", `image = "web"`)
	vm, bridgedVM := task("qemu", `kernel = "/k"`), task("qemu", `kernel = "/k"; nic "eth0" { mode = "bridge" }`)
	const port, bridge = `port "http" { to = 8080 };`, `mode = "bridge";`
	for _, c := range []struct{ network, rest, want string }{
		{"", container, "bridge []"},
		{"", process, "host []"},
		{port, container + process, "bridge []"},
		{port + `mode = "host"`, container, `host [group "g": port "http": to = 8080 has no effect`},
		{port, process, `host [group "g": port "http": to = 8080 has no effect`},
		{port, vm, "host []"},
		{port + bridge, bridgedVM, "bridge []"},
		{`mode = "cni/lan"; hostname = "w${BERTH_ALLOC_INDEX}"`, process, "cni/lan []"},
		{`mode = "cni/../x"`, process, "unknown network mode"},
		{port + `mode = "none"`, process, "has no ports"},
		{"egress_mbit = 1", process, "cannot limit bandwidth"},
		{"", process + `service "s" { address_mode = "alloc" }`, "no address of its own"},
		{`hostname = "a b"`, process, "invalid hostname"},
		{`extra_hosts = { "a\nb" = "192.0.2.1" }`, process, "invalid hosts entry"},
		{`dns { servers = ["ns.example"] }`, process, "invalid name server"},
		{`dns { searches = ["a b"] }`, process, "invalid search domain"},
		{`dns { options = ["a\nb"] }`, process, "invalid resolver option"},
		{`port "a" {; static = 53; protocol = "tcp"; }; port "b" {; static = 50; count = 4; protocol = "udp"; }`, container, "bridge []"},
		{`port "a" {; static = 53; host_address = "::"; }; port "b" {; static = 53; host_address = "127.0.0.1"; }`, container, "bridge []"},
		{`port "a" { static = 53 }; port "b" {; static = 50; count = 4; protocol = "udp"; }`, container, `"a" and "b" both use 53`},
		{`port "a" { protocol = "sctp" }`, container, "sctp"},
		{`port "a" {; to = 65530; count = 7; }`, container, "exceed port 65535"},
		{`port "a" {; static = 1000; count = 1000; }`, container, "bridge []"},
		{`port "a" {; to = 1000; count = 1000; }`, container, "must keep its numbers"},
		{`port "a" { count = 1000 }`, vm, "at most 256 ports"},
		{`port "a" { host_address = "localhost" }`, container, "invalid host address"},
		{`port "a" { host_address = "::1" }`, container, "IPv6 loopback"},
		{`port "a" { host_address = "::1" }`, process, "host []"},
		{`port "a" { host_address = "fd00::1" }`, vm, "cannot be mapped on the IPv6"},
		{"", bridgedVM, "has no bridge"},
		{bridge, vm, "exactly one nic"},
		{bridge, bridgedVM + process, "cannot share"},
		{bridge + "egress_mbit = 1", bridgedVM, "do not apply to a VM"},
		{`mode = "none"`, vm, "cannot use this network"},
	} {
		body := c.rest
		if c.network != "" {
			body += "network {;" + c.network + ";}"
		}
		job, err := Parse([]byte(strings.ReplaceAll(`job "j" {; group "g" {;`+body+";};}", ";", "\n")), Options{Filename: "j.hcl"})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s %s", Canonicalize(job).GetGroups()[0].NetworkMode(), Warnings(job))
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s:\ngot %s\nwant %s", body, got, c.want)
		}
	}
}
