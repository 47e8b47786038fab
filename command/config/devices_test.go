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

func TestVFAddressRanges(t *testing.T) {
	for _, tc := range []struct{ network, first, want string }{
		{"storage", "10.0.0.14/24", ""},
		{"storage", "10.0.0.251/24", ""},
		{"other", "10.0.0.10/24", ""},
		{"storage", "10.0.0.7/24", "10.0.0.10 is also the address of a VF of a"},
		{"storage", "10.0.0.252/24", "10.0.0.252/24 leaves no address for VF 3"},
		{"storage", "fd00::e/124", "fd00::e/124 leaves no address for VF 2"},
		{"storage", "224.0.0.1/24", `invalid address "224.0.0.1/24"`},
	} {
		d := Devices{SRIOV: []SRIOV{
			{Name: "a", VFs: 4, Network: "storage", FirstAddress: "10.0.0.10/24"},
			{Name: "b", VFs: 4, Network: tc.network, FirstAddress: tc.first},
		}}
		got := ""
		d.check(func(_, _, format string, args ...any) { got += fmt.Sprintf(format, args...) })
		if got != tc.want {
			t.Errorf("%s on %s: got %q, want %q", tc.first, tc.network, got, tc.want)
		}
	}
}
