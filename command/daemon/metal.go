package daemon

import (
	"net/netip"
	"slices"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/command/config"
)

// metalDriver is the entry of agent.drivers that enables the conductor. Metal tasks run on
// machines, not on the agent's node.
const metalDriver = "metal"

// metalConfig returns the conductor's configuration, or nil if the agent is not a conductor.
func metalConfig(c config.Agent) *agent.Metal {
	if !slices.Contains(c.Drivers, metalDriver) {
		return nil
	}
	m := c.Metal
	converted := &agent.Metal{
		Zone: m.Zone, BootDir: m.BootDir, HTTPPort: uint16(m.HTTPPort), HTTPSPort: uint16(m.HTTPSPort), Console: m.Console,
		BMCCAFile: m.BMCCAFile, Attempts: m.Attempts, ImageCacheMiB: uint64(m.ImageCache),
		BootTimeout: m.BootTimeout, StallTimeout: m.StallTimeout, LLDPWait: m.LLDPWait, SwitchHook: m.SwitchHook, SwitchTimeout: m.SwitchTimeout,
	}
	for _, n := range m.Networks { // config.Check has validated the addresses
		network := agent.MetalNetwork{Interface: n.Name, DisableDHCP: n.DisableDHCP}
		network.First, network.Last = n.Addresses()
		network.Router, _ = netip.ParseAddr(n.Router)
		for _, text := range n.DNS {
			if server, err := netip.ParseAddr(text); err == nil {
				network.DNS = append(network.DNS, server)
			}
		}
		converted.Networks = append(converted.Networks, network)
	}
	return converted
}
