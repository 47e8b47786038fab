package daemon

import (
	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/drivers/egress"
)

// egressPolicy returns the policy for artifact, image and backup URLs.
func (d *daemon) egressPolicy() *egress.Policy {
	policy := configuredEgress(d.cfg)
	policy.Rules = func() egress.Rules { return d.egressRules() } // drivers are created before the agent
	return policy
}

// configuredEgress returns the part of the policy that the node's configuration sets.
func configuredEgress(cfg *config.Config) *egress.Policy {
	fetch := cfg.Agent.Fetch
	policy := &egress.Policy{AllowAddresses: fetch.Prefixes(), HostDirs: fetch.HostDirs}
	if fetch.HostDirs == nil && cfg.Agent.KeysFile == "" {
		policy.HostDirs = []string{"/"} // in an unsecured cluster, every client already has root on the node
	}
	return policy
}
