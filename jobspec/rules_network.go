package jobspec

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	networkMode    = resource.Pattern(`^(host|bridge|none|tenant|cni/[A-Za-z0-9][\w.-]*)$`)
	resolverOption = resource.Pattern(`^[a-z0-9_-]+(:[0-9]+)?$`)
)

// network checks the network of the group at path.
func (c *checker) network(g *berthv1.Group, path string) {
	n, mode, at := g.GetNetwork(), g.NetworkMode(), path+".network"
	c.ports(g, at)
	c.nameResolution(n, at)
	if !networkMode.MatchString(mode) {
		c.add(at+".mode", `use "host", "bridge", "none", "tenant" or "cni/NAME"`, "unknown network mode %q", syntax.Clip(mode))
		return
	}
	const useBridge = `set mode = "bridge" in the group's network`
	if mode == berthv1.NetworkNone && len(n.GetPorts()) > 0 {
		c.add(at+".mode", useBridge, `network mode "none" has no ports`)
	}
	if mode == berthv1.NetworkHost || mode == berthv1.NetworkNone {
		if n.GetIngressMbit() > 0 || n.GetEgressMbit() > 0 {
			c.add(at, useBridge, "network mode %q cannot limit bandwidth", mode)
		}
		for i, key := range elementKeysOf(g, "services") {
			if g.GetServices()[i].GetAddressMode() == "alloc" {
				c.add(path+".services["+key+"].address_mode", useBridge, "an allocation has no address of its own in network mode %q", mode)
			}
		}
	}
	for i, key := range elementKeysOf(g, "tasks") {
		if t := g.GetTasks()[i]; t.HasNetworkStack() {
			c.guestNetwork(g, t, at, path+".tasks["+key+"].config")
		}
	}
}

// guestNetwork checks that the group's network and the NICs of its VM t agree.
func (c *checker) guestNetwork(g *berthv1.Group, t *berthv1.Task, networkPath, configPath string) {
	n, bridged := g.GetNetwork(), g.NetworkMode() == berthv1.NetworkBridge
	c.tenantNICs(g, t, configPath)
	switch {
	case !bridged && t.GroupNICs() > 0:
		c.unnamedBridges(t, configPath)
	case g.NetworkMode() == berthv1.NetworkTenant:
		c.tenantGuest(g, t, networkPath, configPath)
	case !bridged && g.ConfiguresNetwork():
		c.add(networkPath, `use mode "bridge", or mode "host" without hostname, dns and extra_hosts`, "VM %q cannot use this network", t.GetName())
	case !bridged:
	case len(g.GetTasks()) > 1:
		c.add(networkPath+".mode", "move the other tasks to another group", "VM %q cannot share its bridge address with other tasks", t.GetName())
	case t.GroupNICs() != 1 || t.ForwardsPorts():
		c.add(configPath, `use nic "eth0" { mode = "bridge" }`, `a VM in network mode "bridge" needs exactly one nic on that bridge, and none in mode "user"`)
	case n.GetIngressMbit() > 0 || n.GetEgressMbit() > 0:
		c.add(networkPath, "set rate_mbit in the nic", "ingress_mbit and egress_mbit do not apply to a VM")
	case len(n.GetExtraHosts()) > 0 || len(n.GetDns().GetOptions()) > 0:
		c.add(networkPath, "set them with cloud_init", "extra_hosts and dns.options do not apply to a VM")
	}
}

func (c *checker) unnamedBridges(t *berthv1.Task, configPath string) {
	config, ok := configOf(t).(*berthv1.QemuConfig)
	if !ok {
		return
	}
	for i, key := range elementKeysOf(config, "nics") {
		if n := config.GetNics()[i]; n.GetMode() == "bridge" && n.GetBridge() == "" {
			c.add(configPath+".nics["+key+"].bridge", `name a bridge of the host, or add network { mode = "bridge" } to the group`, "nic %q has no bridge", n.GetName())
		}
	}
}

// nameResolution checks the values that are written to /etc/hosts and /etc/resolv.conf.
func (c *checker) nameResolution(n *berthv1.Network, path string) {
	if name := n.GetHostname(); name != "" && !strings.Contains(name, "${") && !berthv1.IsHostname(name) {
		c.add(path+".hostname", `use at most 64 letters, digits, "-" and "."`, "invalid hostname %q", syntax.Clip(name))
	}
	for _, name := range slices.Sorted(maps.Keys(n.GetExtraHosts())) {
		text := n.GetExtraHosts()[name]
		if address, err := netip.ParseAddr(text); err != nil || address.Zone() != "" || !berthv1.IsDomainName(name) {
			c.add(path+".extra_hosts", `use an entry such as "db.internal" = "192.0.2.7"`, "invalid hosts entry %q = %q", syntax.Clip(name), syntax.Clip(text))
		}
	}
	for _, server := range n.GetDns().GetServers() {
		if _, ok := berthv1.ParseNameServer(server); !ok {
			c.add(path+".dns.servers", "use IP or IP:PORT", "invalid name server %q", syntax.Clip(server))
		}
	}
	for _, domain := range n.GetDns().GetSearches() {
		if !berthv1.IsDomainName(domain) {
			c.add(path+".dns.searches", "use one domain name per entry", "invalid search domain %q", syntax.Clip(domain))
		}
	}
	for _, option := range n.GetDns().GetOptions() {
		if !resolverOption.MatchString(option) {
			c.add(path+".dns.options", `use one option per entry, such as "ndots:2"`, "invalid resolver option %q", syntax.Clip(option))
		}
	}
}

func networkWarnings(g *berthv1.Group, where string, warn func(string, ...any)) {
	for _, p := range g.GetNetwork().GetPorts() {
		if p.GetTo() != 0 && p.GetTo() != p.GetStatic() && !g.MapsPorts() {
			warn(`%s: port %q: to = %d has no effect in network mode "host"; set mode = "bridge", or listen on $BERTH_PORT_%s`,
				where, p.GetName(), p.GetTo(), envName(p.GetName()))
		}
	}
	for _, t := range g.GetTasks() {
		if g.GetNetwork().GetHostname() != "" && t.GetConfig().GetFields()["uts_mode"].GetStringValue() == "host" {
			warn(`%s, task %q: hostname has no effect with uts_mode = "host"`, where, t.GetName())
		}
	}
}
