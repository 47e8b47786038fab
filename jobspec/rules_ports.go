package jobspec

import (
	"math"
	"net/netip"
	"strings"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxSingleMappings limits a range whose ports need one forwarding rule each.
const maxSingleMappings = 256

// ports checks the ports of the group whose network is at path.
func (c *checker) ports(g *berthv1.Group, path string) {
	n, variables := g.GetNetwork(), map[string]string{}
	keys := elementKeysOf(n, "ports")
	var statics []berthv1.PortRange
	var staticNames []string
	for i, p := range n.GetPorts() {
		at := path + ".ports[" + keys[i] + "]"
		c.name(p.GetName(), "port", at+".name")
		c.portRange(g, p, at+".count")
		c.hostAddress(g, p, at+".host_address")
		if r := p.Range(); r.First != 0 {
			for k, other := range statics {
				if r.Conflicts(other) {
					c.add(at+".static", "", "ports %q and %q both use %d", staticNames[k], p.GetName(), max(r.First, other.First))
					break
				}
			}
			statics, staticNames = append(statics, r), append(staticNames, p.GetName())
		}
		variable := envName(p.GetName())
		if other, ok := variables[variable]; ok && other != p.GetName() {
			c.add(at+".name", "", "ports %q and %q would both set BERTH_PORT_%s", other, p.GetName(), variable)
		}
		variables[variable] = p.GetName()
	}
}

func (c *checker) portRange(g *berthv1.Group, p *berthv1.Port, path string) {
	count, first := p.GetCount(), max(p.GetStatic(), p.GetTo())
	switch {
	case count > 1 && uint64(first)+uint64(count)-1 > math.MaxUint16:
		c.add(path, "", "%d ports starting at %d exceed port 65535", count, first)
	case count <= maxSingleMappings || !g.MapsPorts() || g.NetworkMode() == berthv1.NetworkTenant:
	case g.NetworkMode() != berthv1.NetworkBridge:
		c.add(path, `use network mode "bridge"`, "a CNI network or a VM interface in mode \"user\" maps at most %d ports per range", maxSingleMappings)
	case p.GetTo() != 0 && p.GetTo() != p.GetStatic():
		c.add(path, "remove to, or set static to the same number", "a range of more than %d ports must keep its numbers", maxSingleMappings)
	}
}

func (c *checker) hostAddress(g *berthv1.Group, p *berthv1.Port, path string) {
	if p.GetHostAddress() == "" || p.GetHostAddress() == berthv1.HostAddressNode {
		return
	}
	ip, err := netip.ParseAddr(p.GetHostAddress())
	switch ip = ip.Unmap(); {
	case err != nil || strings.Contains(p.GetHostAddress(), "%") || !ip.IsGlobalUnicast() && !ip.IsLoopback() && !ip.IsUnspecified():
		c.add(path, `use "node" or an IP address of the node, such as "127.0.0.1"`, "invalid host address %q", syntax.Clip(p.GetHostAddress()))
	case ip.Is4() || !g.MapsPorts():
	case g.NetworkMode() == berthv1.NetworkHost || len(g.GetTasks()) == 1 && g.GetTasks()[0].HasNetworkStack():
		c.add(path, "use an IPv4 address", "a VM's ports cannot be mapped on the IPv6 address %s", ip)
	case ip.IsLoopback():
		c.add(path, `use "127.0.0.1"`, "Linux cannot map ports on the IPv6 loopback address")
	}
}
