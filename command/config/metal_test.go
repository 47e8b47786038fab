package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestMetalBlock(t *testing.T) {
	for _, tc := range []struct{ drivers, block, want string }{
		{"metal", `network "eth1" {}`, "<nil>"},
		{"metal", "network \"eth1\" {\nrange = \"10.0.0.9 - 10.0.0.20\"\nrouter = \"10.0.0.1\"\ndns = [\"10.0.0.2\"]\n}", "<nil>"},
		{"metal", `network "eth1" { disable_dhcp = true }`, "<nil>"},
		{"metal", "network \"eth1\" {\nrange = \"10.0.0.9-10.0.0.20\"\ndisable_dhcp = true\n}", "no effect with disable_dhcp"},
		{"exec", `network "eth1" {}`, "no effect without the metal driver"},
		{"metal", `network "eth1" { range = "10.0.0.0/24" }`, "invalid range"},
		{"metal", `network "eth1" { range = "10.0.0.20-10.0.0.9" }`, "invalid range"},
		{"metal", `network "eth1" { range = "fd00::1-fd00::9" }`, "invalid range"},
		{"metal", `network "eth1" { router = "10.0.0.1" }`, "no effect with proxy DHCP"},
		{"metal", "network \"eth1\" {\nrange = \"10.0.0.9-10.0.0.20\"\ndns = [\"fd00::1\"]\n}", "not an IPv4 address"},
		{"metal", `console = "ttyS0 init=/bin/sh"`, "invalid console"},
		{"metal", "switch_hook = [\"/bin/hook\", \"-v\"]\nswitch_timeout = \"10s\"", "<nil>"},
		{"metal", `switch_hook = ["hook"]`, "not an absolute path"},
		{"metal", "http_port = 80\nhttps_port = 80", "also the http_port"},
	} {
		c := Default()
		err := c.Parse("a.hcl", fmt.Appendf(nil, "agent {\ndrivers = [%q]\nmetal {\n%s\n}\n}", tc.drivers, tc.block))
		if err == nil {
			err = c.Check()
		}
		if got := fmt.Sprintf("%+v", err); !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %s, want %q", tc.block, got, tc.want)
		}
	}
}
