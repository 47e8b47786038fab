package device

import (
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// In whatever order a scheduler lists the grants, each gets a distinct ask that allows its network.
func TestAssignAsks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var asks []*berthv1.DeviceAsk
		var grants []*Grant
		for _, network := range rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b"}), 1, 6).Draw(t, "networks") {
			asks = append(asks, &berthv1.DeviceAsk{Kind: KindVF, Network: rapid.SampledFrom([]string{"", network}).Draw(t, "asked")})
			grants = append(grants, &Grant{Device: &Device{Device: &berthv1.Device{Kind: KindVF, Attributes: map[string]string{"network": network}}}})
		}
		assignAsks(rapid.Permutation(grants).Draw(t, "order"), asks)
		used := map[*berthv1.DeviceAsk]bool{nil: true}
		for _, g := range grants {
			if network := g.Ask.GetNetwork(); used[g.Ask] || network != "" && network != g.Attributes["network"] {
				t.Fatalf("%v got %v", g.Attributes, g.Ask)
			}
			used[g.Ask] = true
		}
	})
}

func TestLinkBySwitch(t *testing.T) {
	gpu := func(address, upstream string) *Device {
		return FromPCI(KindGPU, &berthv1.PciFunction{Address: address, Switch: upstream})
	}
	gpus := []*Device{gpu("a", "s1"), gpu("b", "s2"), gpu("c", "s1"), gpu("d", ""), gpu("e", "")}
	linkBySwitch(gpus)
	for i, want := range []string{"c", "", "a", "", ""} {
		got := ""
		for _, link := range gpus[i].Links {
			got += link.Peer
		}
		if got != want {
			t.Errorf("%s is linked to %q, want %q", gpus[i].Id, got, want)
		}
	}
}
