package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestSRIOVBlocks(t *testing.T) {
	c := Default()
	parse := func(text string) error { return c.Parse("a.hcl", []byte("agent {\ndevices {\n"+text+"\n}\n}")) }
	for _, tc := range [][2]string{
		{"sriov \"a\" { vfs = 2 }\nsriov \"b\" {}", "<nil>"},
		{`sriov "a" { vlan = 7 }`, "<nil>"},
		{"sriov \"a\" { vfs = 9 }\nsriov \"a\" {}", "duplicate block"},
		{`sriov {}`, "needs one label"},
		{`sriov = ["a"]`, "is a block"},
		{`sriov "a" { vlan = 4095 }`, "out of range"},
	} {
		if err := parse(tc[0]); !strings.Contains(fmt.Sprint(err), tc[1]) {
			t.Errorf("%s: got %v, want %q", tc[0], err, tc[1])
		}
	}
	if got := c.Agent.Devices.SRIOV; !slices.Equal(got, []SRIOV{{Name: "a", VFs: 2, VLAN: 7}, {Name: "b"}}) {
		t.Errorf("merged blocks: %+v", got)
	}
	parse(`sriov "a" { first_address = "10.0.0.1" }`)
	if c.Check() == nil {
		t.Error("an address without a prefix length was accepted")
	}
}
