package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/agent/internal/network/netns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A node has a DNS port on each tenant network that its allocations use. The port is a veth pair
// into a namespace of its own, where the agent listens and from which it checks the health of VMs.
// The allocations that use it are recorded below /run.

// tenantListener is the wildcard address of both families in such a namespace.
var tenantListener = netip.AddrPortFrom(netip.IPv4Unspecified(), dnsPort)

func (p tenantPort) dnsUsersDir() string {
	return "/run/berth/networks/" + filepath.Base(string(p.DNSNamespace))
}

// join registers an allocation as a user of the DNS port on p's network, and creates that port.
func (n *tenantNetworks) join(ctx context.Context, allocID string, p tenantPort) error {
	n.dnsMu.Lock()
	defer n.dnsMu.Unlock()
	if err := errors.Join(os.MkdirAll(p.dnsUsersDir(), 0o755), os.WriteFile(filepath.Join(p.dnsUsersDir(), allocID), nil, 0o644)); err != nil {
		return err
	}
	if n.resolvers.serves(p) {
		return nil
	}
	port := p.dnsPort()
	if err := p.DNSNamespace.Create(); err != nil {
		return err
	}
	if err := port.create(p.DNSNamespace, n.chassis.Userspace()); err != nil {
		return err
	}
	return n.chassis.Plug(ctx, port.Device, port.Port)
}

// leave undoes join. The last user removes the DNS port.
func (n *tenantNetworks) leave(ctx context.Context, allocID string, p tenantPort) error {
	n.dnsMu.Lock()
	defer n.dnsMu.Unlock()
	if err := os.RemoveAll(filepath.Join(p.dnsUsersDir(), allocID)); err != nil {
		return err
	}
	if users, err := os.ReadDir(p.dnsUsersDir()); len(users) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	device := p.dnsPort().Device
	return errors.Join(n.chassis.Unplug(ctx, device), removeLink(device), p.DNSNamespace.Remove(), os.RemoveAll(p.dnsUsersDir()))
}

// tenantResolvers runs the listeners behind the DNS ports, in the agent and in the standby process.
type tenantResolvers struct {
	names *dns.Server
	zones zoneStore
	dns64 dns64Store
	// widened has the []tenantnet.Subnet of each network whose spec has changed, by controller.Key.
	widened sync.Map

	mu        sync.Mutex
	endpoints map[string]*endpoint // by allocation ID
	networks  map[netns.Namespace]*networkResolver
}

// networkResolver is the listener on one network.
type networkResolver struct {
	stop  func()
	users map[string]tenantPort // by allocation ID; guarded by tenantResolvers.mu
	// clients has an *endpoint for each netip.Addr of the users.
	clients sync.Map
}

func (r *tenantResolvers) get(allocID string) *endpoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.endpoints[allocID]
}

// serves reports whether there is a listener on p's network, and it has the addresses that p needs.
func (r *tenantResolvers) serves(p tenantPort) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.networks[p.DNSNamespace]; n != nil {
		for _, user := range n.users {
			if slices.EqualFunc(user.Addresses, p.Addresses, func(a, b netip.Prefix) bool { return a.Masked() == b.Masked() }) {
				return true
			}
		}
	}
	return false
}

// set serves an allocation on all of its networks.
func (r *tenantResolvers) set(allocID string, e *endpoint) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.endpoints == nil {
		r.endpoints, r.networks = map[string]*endpoint{}, map[netns.Namespace]*networkResolver{}
	}
	for _, p := range e.Ports {
		n := r.networks[p.DNSNamespace]
		if n == nil {
			n = &networkResolver{users: map[string]tenantPort{}}
			f := &dns.Forwarder{Server: r.names, Shared: true, ForClient: func(client netip.Addr) *dns.Forwarder {
				known, _ := n.clients.Load(client)
				e, _ := known.(*endpoint)
				return r.forwarder(p, e)
			}}
			if err := p.DNSNamespace.Do(func() (err error) { n.stop, err = f.Listen(tenantListener); return err }); err != nil {
				return fmt.Errorf("serving DNS on network %q: %w", p.Network, err)
			}
			r.networks[p.DNSNamespace] = n
		}
		n.users[allocID] = p
		for _, address := range p.Addresses {
			n.clients.Store(address.Addr(), e)
		}
	}
	r.endpoints[allocID] = e
	return nil
}

// keep stops serving an allocation on all ports but the given ones.
func (r *tenantResolvers) keep(allocID string, ports []tenantPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ns, n := range r.networks {
		p, ok := n.users[allocID]
		if !ok || slices.ContainsFunc(ports, func(o tenantPort) bool { return o.Device == p.Device }) {
			continue
		}
		for _, address := range p.Addresses {
			n.clients.CompareAndDelete(address.Addr(), r.endpoints[allocID]) // a successor may have the address
		}
		if delete(n.users, allocID); len(n.users) == 0 {
			n.stop()
			delete(r.networks, ns)
		}
	}
	if len(ports) == 0 {
		delete(r.endpoints, allocID)
	}
}

func (r *tenantResolvers) remove(allocID string) { r.keep(allocID, nil) }

// forwarder returns the settings for a client on the network of the port on. e is nil if the client
// uses an address that it was not granted, such as a virtual IP.
func (r *tenantResolvers) forwarder(on tenantPort, e *endpoint) *dns.Forwarder {
	if e == nil {
		e = &endpoint{Ports: []tenantPort{on}}
	}
	tenant := &dns.Tenant{Namespace: on.Tenant, NAT64: r.dns64.prefixFor(e.Ports)}
	for _, p := range e.Ports {
		tenant.Networks, tenant.Subnets = append(tenant.Networks, p.Network), append(tenant.Subnets, r.subnetsOf(p)...)
	}
	tenant.Zones = r.zones.on(tenant.Namespace, tenant.Networks)
	f := &dns.Forwarder{
		Server: r.names, Tenant: tenant, Dial: new(net.Dialer).DialContext,
		Upstreams: func(netip.Addr) []netip.AddrPort { return upstreams(e.Servers) },
		Own:       func(netip.Addr) []*berthv1.ServiceInstance { return e.Own },
	}
	if len(e.Servers) > 0 { // the job's servers are addresses in the job's network, never in the host's
		f.Dial = cmp.Or(e.Namespace, on.DNSNamespace).Dial
	}
	return f
}
