package agent

import (
	"slices"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/security/securitykind"
)

// EgressRules returns the cluster's rules for what tenants may reach, as the agent has last received them.
func (a *Agent) EgressRules() egress.Rules {
	return egress.NewRules(securitykind.EgressStatus(a.resources.Get(securitykind.EgressPolicyRef())))
}

// subnetsOf returns the sorted subnets of some of the host's addresses.
func subnetsOf(addresses []string) (subnets []string) {
	if len(addresses) == 0 {
		return nil
	}
	local, _ := egress.LocalNetworks() // after an error, the next scan repairs the list
	for _, network := range local {
		if slices.Contains(addresses, network.Addr().String()) {
			subnets = append(subnets, network.Masked().String())
		}
	}
	slices.Sort(subnets)
	return slices.Compact(subnets)
}
