package vmimport

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestBatch(t *testing.T) {
	type nics = []*berthv1.VMNetwork
	fixed, claims := []string{"10.0.0.5"}, Claims{}
	for _, c := range []struct {
		name     string
		networks nics
		stage    int
		want     string
	}{
		{"a", nics{{Name: "lan", Mac: "02:00:00:00:00:01", Addresses: fixed}}, 0, "<nil>"},
		{"a", nil, 0, "a.vmx also needs the name a"},
		{"b", nics{{Name: "lan", Mac: "02:00:00:00:00:01"}}, 2, "a.vmx also needs the address 02:00:00:00:00:01 on network lan"},
		{"b", nics{{Name: "lan", Addresses: fixed}}, 0, "a.vmx also needs the address 10.0.0.5"},
		{"b", nics{{Name: "lan"}, {Name: "dmz", Mac: "02:00:00:00:00:01", Addresses: fixed}}, 1, "<nil>"},
		{"c", nics{{Name: "lan"}}, 2, "<nil>"},
	} {
		p := &Plan{Source: &Source{Location: c.name + ".vmx"}, Request: &berthv1.ImportVMRequest{Name: c.name, Spec: &berthv1.VM{Networks: c.networks}}}
		if got := fmt.Sprint(claims.Add(p)); !strings.Contains(got, c.want) || p.Stage() != c.stage {
			t.Errorf("%+v: got %s, and stage %d", c, got, p.Stage())
		}
	}
}
