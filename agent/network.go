package agent

import (
	"context"
	"sync"

	"github.com/berthd/berth/agent/internal/network"
	"github.com/berthd/berth/agent/internal/network/dns"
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
	names := dns.New(dns.Config{TTL: a.cfg.DNS.TTL, Region: a.cfg.Region, Catalog: a.catalog, Log: a.log})
	nodeNames := names
	if a.cfg.DNS.Address == "" { // workloads on tenant networks have no other name server
		nodeNames = nil
	}
	h, err := network.New(network.Config(a.cfg.Network), nodeNames)
	if err != nil {
		return nil, err
	}
	h.UseEgressPolicy(a.resources)
	h.ConfigureStandby(a.standbyConfig())
	if err := h.EnableTenantNetworks(a.chassis, names); err != nil {
		a.log.Warn("cannot load the saved DNS zones; reading them from the store", "error", err)
	}
	return h, nil
}

// runTenantNetworks serves private DNS zones, runs appliances and repairs ports until ctx is cancelled.
func (a *Agent) runTenantNetworks(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.network.RunZones(ctx, a.resources, a.log) })
	wg.Go(func() { a.network.RunDNS64(ctx, a.resources, a.log) })
	wg.Go(func() { a.network.RunWidening(ctx, a.resources, a.log) })
	wg.Go(func() { a.sites.Run(ctx) })
	a.keepRepaired(ctx, "the ports on tenant networks", func() error {
		repaired, err := a.network.RepairPorts(ctx)
		if repaired > 0 {
			a.log.Warn("restored ports on tenant networks that had been removed", "ports", repaired)
		}
		return err
	})
}

func (a *Agent) closeNetwork() {
	if err := a.network.Close(); err != nil {
		a.log.Warn("cannot add fallback name servers; tasks cannot resolve names until the agent restarts", "error", err)
	}
}
