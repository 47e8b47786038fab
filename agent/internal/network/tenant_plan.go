package network

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tenantRecord is the stored part of an attachment in tenant mode. Its slices are replaced, never
// modified.
type tenantRecord struct {
	// VM selects taps instead of veth pairs.
	VM bool `json:"vm,omitempty"`
	// Ports are in the order of the grant. Retired ports have left it, and may still exist.
	Ports   []tenantPort `json:"ports"`
	Retired []tenantPort `json:"retired,omitempty"`
	// Updating is set until a change of a running allocation's ports is complete.
	Updating bool `json:"updating,omitempty"`
}

// tenantPort is a device on a tenant network.
type tenantPort struct {
	// Tenant is the namespace of the network.
	Tenant  string `json:"tenant"`
	Network string `json:"network"`
	// Port is the logical switch port.
	Port string `json:"port"`
	// Device is the tap, or the host's end of the veth pair.
	Device string `json:"device"`
	// Index is N in the name ethN of the veth pair's other end.
	Index      int            `json:"index"`
	MAC        string         `json:"mac"`
	MTU        uint32         `json:"mtu"`
	Addresses  []netip.Prefix `json:"addresses"`
	Routers    []string       `json:"routers,omitempty"`
	DNSServers []string       `json:"dns_servers,omitempty"`
	// DNSNamespace holds the node's DNS port on the network.
	DNSNamespace netns.Namespace `json:"dns_namespace"`
}

func (p tenantPort) interfaceName() string { return fmt.Sprint("eth", p.Index) }

// PortPrefix starts the names of the host's devices for the ports of allocations.
const PortPrefix = "bp"

// deviceName returns a name of 15 characters, the kernel's limit.
func deviceName(prefix string, identity ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, identity...))
	return prefix + strings.ToLower(base32.HexEncoding.EncodeToString(sum[:])[:15-len(prefix)])
}

// dnsPort returns the node's DNS port on p's network.
func (p tenantPort) dnsPort() tenantPort {
	dns := tenantPort{Network: p.Network, Port: tenantnet.DNSPort(p.Tenant, p.Network), Device: deviceName("bd", p.DNSNamespace), MAC: tenantnet.DNSMAC, MTU: p.MTU}
	network := &berthv1.TenantNetwork{}
	for _, address := range p.Addresses {
		network.Subnets = append(network.Subnets, address.String())
	}
	for _, s := range tenantnet.Subnets(network) {
		dns.Addresses = append(dns.Addresses, netip.PrefixFrom(s.DNS, s.Prefix.Bits()))
	}
	return dns
}

// portOf returns the port for a grant. A grant with another identity gets another device.
func portOf(t *hook.Task, g *berthv1.AttachmentGrant) (tenantPort, error) {
	p := tenantPort{
		Tenant: t.Assigned.GetNamespace(), Network: g.GetNetwork(), Port: g.GetPort(), Index: -1, MAC: g.GetMac(), MTU: g.GetMtu(),
		Routers: g.GetRouters(), DNSServers: g.GetDnsServers(), DNSNamespace: netns.OfNetwork(t.Node.GetId(), t.Assigned.GetNamespace(), g.GetNetwork()),
	}
	for _, text := range g.GetAddresses() {
		if address, err := netip.ParsePrefix(text); err == nil {
			p.Addresses = append(p.Addresses, address)
		}
	}
	if _, err := net.ParseMAC(p.MAC); err != nil || p.Port == "" || len(p.Addresses) == 0 || len(p.Addresses) != len(g.GetAddresses()) {
		return p, problem.New(problem.Invalid, "", "the grant for network %q has an invalid port, MAC address or IP address", p.Network)
	}
	multiQueue := false // the taps of earlier releases had one queue, unless the config asked for more
	if t.Spec.HasNetworkStack() {
		vm := &berthv1.QemuConfig{}
		_ = config.Decode(t.Resolved.Config, vm) // the driver reports an invalid config
		multiQueue = len(vm.GetNics()) == 0 && new(berthv1.QemuNic).MultiQueue(vm.GetHardwareVersion()) ||
			slices.ContainsFunc(vm.GetNics(), func(n *berthv1.QemuNic) bool {
				return n.GetNetwork() == p.Network && n.MultiQueue(vm.GetHardwareVersion())
			})
	}
	p.Device = deviceName(PortPrefix, t.ID, p.Port, p.MAC, p.Addresses, multiQueue)
	return p, nil
}

// planPorts updates the attachment to the task's grant, and reports whether its ports have changed.
// A port keeps its interface name. It does not change the host.
func (a *attachment) planPorts(t *hook.Task, userspace bool) (changed bool, err error) {
	if len(grantsOf(t)) == 0 {
		return false, problem.New(problem.Invalid, "", "the allocation has no attachment to a tenant network")
	}
	r, ports := a.Tenant, make([]tenantPort, len(grantsOf(t)))
	for i, g := range grantsOf(t) {
		if ports[i], err = portOf(t, g); err != nil {
			return false, err
		}
		if at := slices.IndexFunc(r.Ports, func(p tenantPort) bool { return p.Network == g.GetNetwork() }); at >= 0 {
			ports[i].Index = r.Ports[at].Index
		}
	}
	a.Network.Addresses, a.Network.Taps = nil, nil
	for i, p := range ports {
		for free := 0; ports[i].Index < 0; free++ {
			if !slices.ContainsFunc(ports, func(o tenantPort) bool { return o.Index == free }) {
				ports[i].Index = free
			}
		}
		a.Network.Addresses = append(a.Network.Addresses, p.Addresses...)
		if r.VM {
			a.Network.Taps = append(a.Network.Taps, drivers.Tap{
				Network: p.Network, Name: p.Device, MAC: p.MAC, MTU: p.MTU, NoOffloads: userspace,
				Addresses: grantsOf(t)[i].GetAddresses(), Routers: p.Routers, DNSServers: p.DNSServers,
			})
		}
	}
	if reflect.DeepEqual(ports, r.Ports) {
		return false, nil
	}
	r.Ports, r.Retired = ports, slices.DeleteFunc(slices.Concat(r.Ports, r.Retired), func(old tenantPort) bool {
		return slices.ContainsFunc(ports, func(p tenantPort) bool { return p.Device == old.Device })
	})
	return true, nil
}

// addEnv adds the variables BERTH_NETWORK_<NAME>_IP, _IP6 and _INTERFACE.
func (r *tenantRecord) addEnv(env map[string]string) {
	for _, p := range r.Ports {
		prefix := "BERTH_NETWORK_" + strings.ToUpper(strings.ReplaceAll(p.Network, "-", "_"))
		env[prefix+"_IP"] = p.Addresses[0].Addr().String()
		if last := p.Addresses[len(p.Addresses)-1].Addr(); last.Is6() {
			env[prefix+"_IP6"] = last.String()
		}
		if !r.VM {
			env[prefix+"_INTERFACE"] = p.interfaceName()
		}
	}
}
