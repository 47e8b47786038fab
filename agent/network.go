package agent

import (
	"github.com/berthd/berth/agent/dns"
	"github.com/berthd/berth/agent/internal/hook/network"
)

// Network configures the networks of allocations.
type Network struct {
	// Bridge is the interface for mode "bridge". The default is berth0.
	Bridge string
	// Subnet is the bridge's IPv4 subnet, by default 10.212.0.0/22. Subnet6 enables dual stack.
	Subnet, Subnet6 string
	// MTU is the bridge's MTU; 0 uses the MTU of the default route.
	MTU int
	// CNIPath lists the directories of CNI plugins. The default covers the usual packages.
	CNIPath []string
	// CNIConfigDir has the networks for mode "cni/NAME". The default is /etc/cni/net.d.
	CNIConfigDir string
}

func (a *Agent) newNetwork() (*network.Hook, error) {
	var names *dns.Server
	if a.cfg.DNS.Address != "" {
		names = dns.New(dns.Config{TTL: a.cfg.DNS.TTL, Region: a.cfg.Region, Catalog: a.catalog, Log: a.log})
	}
	return network.New(network.Config(a.cfg.Network), names)
}

func (a *Agent) closeNetwork() {
	if err := a.network.Close(); err != nil {
		a.log.Warn("cannot add fallback name servers; tasks cannot resolve names until the agent restarts", "error", err)
	}
}
