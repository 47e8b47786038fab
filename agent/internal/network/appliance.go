package network

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/agent/internal/network/netns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ApplianceDNS describes the DNS server for a VPN's remote site or a network's machines.
type ApplianceDNS struct {
	Namespace netns.Namespace `json:"namespace"`
	// Tenant is the namespace of the networks.
	Tenant    string              `json:"tenant"`
	Resolvers []ApplianceResolver `json:"resolvers"`
	// Remote is set for a VPN's site, which may use neither a NAT64 gateway nor the node's name servers.
	Remote bool `json:"remote"`
}

// ApplianceResolver holds the server's addresses on one network.
type ApplianceResolver struct {
	Network   string         `json:"network"`
	Addresses []netip.Prefix `json:"addresses"`
}

// Add adds a resolver from an appliance's description.
func (d *ApplianceDNS) Add(given *berthv1.ApplianceResolver) {
	r := ApplianceResolver{Network: given.GetNetwork()}
	for _, text := range given.GetAddresses() {
		address, err := netip.ParsePrefix(text)
		if err == nil && !slices.ContainsFunc(r.Addresses, func(p netip.Prefix) bool { return p.Addr() == address.Addr() }) {
			r.Addresses = append(r.Addresses, address)
		}
	}
	d.Resolvers = append(d.Resolvers, r)
}

// ServeAppliance serves DNS in an appliance, also while the agent is down. dir is the appliance's state directory.
// The namespace must have the addresses. Without resolvers, it stops serving. Calls with one dir must not overlap.
func (h *Hook) ServeAppliance(dir string, d ApplianceDNS) error {
	e := endpoint{Address: tenantListener, Appliance: &d}
	old, running := h.appliances.Load(dir)
	if running && reflect.DeepEqual(old.(*resolver).endpoint, e) && h.standby.has(dir, e) {
		return nil
	}
	stop, err := d.listen(&h.tenant.resolvers)
	if err != nil {
		return err
	}
	if revokePermits(dir); running {
		old.(*resolver).stop()
	}
	if len(d.Resolvers) == 0 {
		h.appliances.Delete(dir)
		h.standby.remove(dir)
		return nil
	}
	h.appliances.Store(dir, &resolver{endpoint: e, stop: stop})
	return h.standby.add(dir, dir, e)
}

// listen binds single addresses, because a VPN's appliance also has a public one. A client is treated like a workload
// on all the networks, whose first is the one that it asks on.
func (d *ApplianceDNS) listen(r *tenantResolvers) (stop func(), err error) {
	var stops []func()
	stop = func() {
		for _, stop := range stops {
			stop()
		}
	}
	var ports []tenantPort
	for _, on := range d.Resolvers {
		ports = append(ports, tenantPort{Tenant: d.Tenant, Network: on.Network, Addresses: on.Addresses})
	}
	for i, on := range ports {
		client := &endpoint{Ports: slices.Concat(ports[i:i+1], ports[:i], ports[i+1:])}
		listener := &dns.Forwarder{Server: r.names, Shared: true, ForClient: func(netip.Addr) *dns.Forwarder {
			f := r.forwarder(on, client)
			if d.Remote {
				f.Tenant.NAT64, f.Upstreams = netip.Prefix{}, nil
			}
			return f
		}}
		for _, address := range on.Addresses {
			var stopOne func()
			if err := d.Namespace.Do(func() (err error) {
				stopOne, err = listener.Listen(netip.AddrPortFrom(address.Addr(), dnsPort))
				return err
			}); err != nil {
				stop()
				return nil, fmt.Errorf("serving DNS: %w", err)
			}
			stops = append(stops, stopOne)
		}
	}
	return stop, nil
}

// Reassemble makes a namespace reassemble the IPv4 datagrams that it forwards, without tracking connections.
func Reassemble(ns netns.Namespace) error {
	const rules = "*raw\n-A PREROUTING -m conntrack ! --ctstate UNTRACKED -j CT --notrack\nCOMMIT\n" // the match enables it
	return ns.Do(func() error {
		_, err := firewall4.run("-restore", rules)
		return err
	})
}
