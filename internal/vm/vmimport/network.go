package vmimport

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Targets of a NIC other than a tenant network. No network can have these names.
const (
	NAT  = "@nat"
	None = "@none"
)

// Cluster is what a plan needs to know about the namespace.
type Cluster struct {
	// Networks has the subnets of each tenant network.
	Networks map[string][]tenantnet.Subnet
	// Default is the network of a new VM, or empty.
	Default string
}

// ReadCluster reads the client's namespace.
func ReadCluster(ctx context.Context, c *client.Client) (*Cluster, error) {
	cluster := &Cluster{Networks: map[string][]tenantnet.Subnet{}}
	networks, err := c.Resources.ListResources(ctx, &berthv1.ListResourcesRequest{Kind: networkkind.Network.Name, Namespace: c.Namespace(), PageSize: 10000})
	for _, r := range networks.GetResources() {
		if r.GetName() == vmkind.DefaultVMNetwork {
			cluster.Default = r.GetName()
		}
		cluster.Networks[r.GetName()] = tenantnet.Subnets(networkkind.Network.Spec(r))
	}
	if len(cluster.Networks) > 0 {
		defaults := workloadkind.DefaultsOf(func(ref *berthv1.ResourceRef) *berthv1.Resource {
			r, _ := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName()}) // most namespaces have none
			return r
		}, c.Namespace())
		cluster.Default = cmp.Or(defaults.GetNetwork(), cluster.Default)
	}
	return cluster, err
}

// NIC is the plan for a network interface.
type NIC struct {
	// Network is a tenant network, NAT, None, or empty if the NIC is not mapped.
	Network, Model string
	Addresses      []string
}

// target returns the network of a NIC, or "".
func (p *Plan) target(n *vmdef.NIC, cluster *Cluster) string {
	_, sameName := cluster.Networks[slug(n.Network)]
	switch mapped := cmp.Or(lookUp(p.settings.Networks, n.MAC), lookUp(p.settings.Networks, n.Network)); {
	case mapped != "":
		return mapped
	case p.settings.Rehearse || len(cluster.Networks) == 0:
		return NAT
	case sameName:
		return slug(n.Network)
	case len(p.Source.VM.NICs) == 1 && cluster.Default != "":
		p.note("The network %.80q is not mapped, so NIC %s joins the default network.", n.Network, n.Label)
		return cluster.Default
	}
	return ""
}

func (p *Plan) planNICs(cluster *Cluster) {
	spec := p.Request.GetSpec()
	for i, n := range p.Source.VM.NICs {
		nic := &NIC{Network: p.target(n, cluster), Model: p.modelFor(n)}
		if n.Disconnected && nic.Network != NAT && lookUp(p.settings.Networks, n.MAC) == "" {
			nic.Network = None // a link on a tenant network cannot be down
			p.note("NIC %s is disconnected at the source. To connect it, map its MAC address.", n.Label)
		}
		switch p.NICs = append(p.NICs, nic); nic.Network {
		case None:
			p.note("NIC %s is not imported.", n.Label)
			continue
		case "":
			p.refuse(invalid("NIC %s is on the network %.80q, which is not mapped", n.Label, n.Network).WithRemedy("add -network %.80q", cmp.Or(n.Network, n.MAC)+"=NETWORK"))
		case NAT:
			spec.Nats = append(spec.Nats, &berthv1.VMNat{Name: fmt.Sprintf("net%d", i), Mac: n.MAC, Model: nic.Model, Disconnected: n.Disconnected})
			if p.settings.Rehearse {
				p.note("The link of NIC %s is down in the rehearsal. To connect it, map it to an isolated network.", n.Label)
			} else {
				p.note("NIC %s uses NAT behind its host's address. A guest with a static address needs a tenant network instead.", n.Label)
			}
		default:
			p.connect(n, nic, cluster)
		}
		if n.MAC == "" {
			p.note("The source records no MAC address for NIC %s, so it gets a new one.", n.Label)
		}
		if nic.Model != n.Model {
			p.note("NIC %s changes from %.40s to %s, for which the guest needs a driver.", n.Label, cmp.Or(n.Model, "an unspecified model"), nic.Model)
		}
		if p.Source.VM.Windows {
			p.note("Windows treats each NIC as a new adapter, which has no static address until you set it again.")
		} else {
			p.note("NIC names such as ens192 change. A static address stays only if the guest selects its NIC by MAC address, or its only NIC as eth0.")
		}
	}
	if len(spec.GetNats()) > 0 && len(spec.GetNetworks()) > 0 {
		p.refuse(invalid("a VM cannot have both NAT and tenant networks").WithRemedy("map each NIC to a tenant network or to %s", None))
	} else if len(spec.GetNats())+len(spec.GetNetworks()) == 0 { // the VM would otherwise get a connected one
		spec.Nats = []*berthv1.VMNat{{Name: "net0", Disconnected: true}}
		p.note("The VM gets a NIC whose link is down.")
	}
}

func (p *Plan) modelFor(n *vmdef.NIC) string {
	switch {
	case n.Model == "virtio" || p.usesVirtio():
		return "virtio"
	case n.Model == "e1000e" || n.Model == "vmxnet3" || n.Model == "igb" || p.Source.VM.Arch == "arm64":
		return "e1000e"
	}
	return "e1000" // a guest with an older model may predate e1000e
}

// connect adds a NIC on a tenant network.
func (p *Plan) connect(n *vmdef.NIC, nic *NIC, cluster *Cluster) {
	spec := p.Request.GetSpec()
	if slices.ContainsFunc(spec.GetNetworks(), func(other *berthv1.VMNetwork) bool { return other.GetName() == nic.Network }) {
		p.refuse(invalid("two NICs are mapped to network %s", nic.Network).WithRemedy("map NIC %s to another network or to %s, by its MAC address", n.Label, None))
	}
	nic.Addresses = p.settings.addressesOf(n, len(spec.GetNetworks()) == 0)
	if len(nic.Addresses) == 0 {
		for _, subnet := range cluster.Networks[nic.Network] {
			inSubnet := func(text string) bool { address, _ := netip.ParseAddr(text); return subnet.Prefix.Contains(address) }
			if at := slices.IndexFunc(n.Addresses, inSubnet); at >= 0 {
				nic.Addresses = append(nic.Addresses, n.Addresses[at])
			}
		}
		if len(nic.Addresses) > 0 && n.MAC != "" {
			p.AddressFlags = append(p.AddressFlags, "-address "+n.MAC+"="+strings.Join(nic.Addresses, ","))
		}
	}
	for _, subnet := range cluster.Networks[nic.Network] {
		for _, text := range n.Gateways {
			if gateway, _ := netip.ParseAddr(text); subnet.Prefix.Contains(gateway) && gateway != subnet.Router {
				p.note("The guest's gateway is %s, but the router of network %s is %s. Change it in the guest.", gateway, nic.Network, subnet.Router)
			}
		}
	}
	for _, address := range n.Addresses {
		if !slices.Contains(nic.Addresses, address) {
			p.note("NIC %s loses the address %.60s.", n.Label, address)
		}
	}
	if len(nic.Addresses) == 0 {
		p.note("NIC %s gets a free address by DHCP. The network drops other addresses, so pass a static one with -address.", n.Label)
	}
	spec.Networks = append(spec.Networks, &berthv1.VMNetwork{Name: nic.Network, Mac: n.MAC, Model: nic.Model, Addresses: nic.Addresses, BootOrder: min(n.Boot, maxBootOrder)})
}
