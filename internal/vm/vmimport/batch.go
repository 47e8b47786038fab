package vmimport

import (
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Claims maps the names and addresses that the plans of one command need to their sources.
type Claims map[string]string

// Add records a plan, and returns an error if an earlier one needs the same name or address.
func (c Claims) Add(p *Plan) error {
	name := "the name " + p.Request.GetName()
	needs := []string{name}
	for _, n := range p.Request.GetSpec().GetNetworks() {
		for _, address := range append([]string{n.GetMac()}, n.GetAddresses()...) {
			if address != "" {
				needs = append(needs, "the address "+address+" on network "+n.GetName())
			}
		}
	}
	for _, need := range needs {
		if other, taken := c[need]; taken {
			remedy := map[bool]string{true: "import this one separately, with -name", false: "change the address, or import this one separately, on another network"}[need == name]
			return problem.New(problem.Conflict, "", "%s also needs %s", other, need).WithRemedy("%s", remedy)
		}
	}
	for _, need := range needs {
		c[need] = p.Source.Location
	}
	return nil
}

// Stages is the number of values of Plan.Stage.
const Stages = 3

// Stage orders the imports of a batch, so that no VM is assigned the fixed address of a later one. VMs without
// automatic addresses are in stage 0, those with both kinds in stage 1, and those with only automatic ones in stage 2.
func (p *Plan) Stage() int {
	networks := p.Request.GetSpec().GetNetworks()
	switch {
	case !slices.ContainsFunc(networks, func(n *berthv1.VMNetwork) bool { return len(n.GetAddresses()) == 0 }):
		return 0
	case slices.ContainsFunc(networks, func(n *berthv1.VMNetwork) bool { return len(n.GetAddresses()) > 0 }):
		return 1
	}
	return 2
}
