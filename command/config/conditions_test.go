package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestConditionsBlock(t *testing.T) {
	for block, want := range map[string]string{
		`check "cpu-pressure" { action = "off" }`:                    "<nil>",
		`check "bond-degraded" { action = "taint" }`:                 "<nil>",
		`check "ovn-uplink-down" { action = "off" }`:                 "<nil>",
		`check "bond-degraded" { command = ["/bin/check"] }`:         "<nil>",
		`check "raid" { command = ["/bin/check", "-q"] }`:            "<nil>",
		`check "nvme" { kernel_log = ["nvme\\d+: reset"] }`:          "<nil>",
		`check "cpu-presure" { action = "off" }`:                     "not a built-in condition",
		`check "cpu-pressure" { action = "drain" }`:                  "invalid action",
		`check "cpu-pressure" { timeout = "1s" }`:                    "no effect without a command",
		`check "kernel-oops" { kernel_log = ["x"] }`:                 "is a built-in condition",
		`check "a=b" { kernel_log = ["x"] }`:                         "invalid condition type",
		`check "raid" { command = ["check"] }`:                       "not an absolute path",
		`check "nvme" { kernel_log = ["("] }`:                        "missing closing",
		`check "nvme" { kernel_log = ["x*"] }`:                       "matches an empty message",
		"check \"a\" {\nkernel_log = [\"x\"]\ncommand = [\"/x\"]\n}": "both command and kernel_log",
		`interval = "1ms"`:                                           "too short",
		`uplinks = ["../x"]`:                                         "invalid interface name",
	} {
		c := Default()
		err := c.Parse("a.hcl", fmt.Appendf(nil, "agent {\nconditions {\n%s\n}\n}", block))
		if err == nil {
			err = c.Check()
		}
		if got := fmt.Sprintf("%+v", err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", block, got, want)
		}
	}
}
