package udp

import (
	"net/netip"

	"github.com/berthd/berth/agent/internal/traffic/udp/relay"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// desired returns the configuration for a spec's listeners, or nil while the servers have yet to send a
// part of it. It also subscribes to the routed services.
func (r *replica) desired(spec *berthv1.LoadBalancer, status *berthv1.LoadBalancerStatus) (*relay.Config, error) {
	if spec == nil {
		return nil, nil
	}
	in := &haproxy.Input{Namespace: r.namespace, Instances: r.instances(traffickind.RoutedServices(spec))}
	if in.Instances == nil {
		return nil, nil
	}
	grant, node := r.alloc.Load().GetAssignment(), r.hook.Node()
	var addresses []string
	for _, a := range berthv1.TenantAddresses(grant.GetAttachments()...) {
		in.Network, addresses = a.GetNetwork(), append(addresses, a.GetAddress())
	}
	if in.Network == "" {
		addresses = traffickind.AnnouncedAddresses(status.GetAnnounced())
	}
	config, granted := &relay.Config{}, map[uint32]netip.AddrPort{}
	for _, p := range grant.GetPorts() {
		switch {
		case p.GetName() == haproxy.RelayHealthPort && in.Network != "":
			config.Health = addrPort(addresses[0], p.Target())
		case p.GetName() == haproxy.RelayHealthPort:
			config.Health = addrPort(p.AddressOn(node), p.GetPort())
		case p.GetProtocol() == "udp":
			granted[p.GetPort()] = addrPort(p.AddressOn(node), p.GetPort())
		}
	}
	if len(addresses)+len(granted) == 0 {
		return nil, nil
	}
	for _, l := range spec.GetListeners() {
		c, err := listener(in, l)
		if err != nil {
			return nil, err
		}
		for _, address := range addresses {
			c.Binds = append(c.Binds, addrPort(address, l.GetPort()))
		}
		if bind := granted[l.GetPort()]; bind.IsValid() { // a new port is granted only to the replica's successor
			c.Binds = append(c.Binds, bind)
		}
		c.AccessLog = spec.GetAccessLog()
		config.Listeners = append(config.Listeners, c)
	}
	return config, nil
}

// instances returns the instances of some services, or nil if those of one are unknown.
func (r *replica) instances(services []string) map[string][]*berthv1.ServiceInstance {
	var topics []*berthv1.Topic
	for _, service := range services {
		topics = append(topics, berthv1.ServiceTopic(r.namespace, service))
	}
	r.sub.Want(topics)
	all := map[string][]*berthv1.ServiceInstance{}
	for i, topic := range topics {
		known := r.sub.Get(topic)
		if known == nil {
			return nil
		}
		all[services[i]] = known.GetInstances()
	}
	return all
}

// listener translates a listener, except for its addresses.
func listener(in *haproxy.Input, l *berthv1.Listener) (relay.Listener, error) {
	c := relay.Listener{Name: l.GetName(), MaxFlows: int(l.GetMaxConnections()), IdleTimeout: l.GetIdleTimeout().AsDuration()}
	for _, text := range l.GetAllowFrom() {
		source, err := traffickind.ParseSource(text)
		if err != nil {
			return c, err
		}
		c.AllowFrom = append(c.AllowFrom, source)
	}
	for _, route := range l.GetRoutes() { // there is only one
		servers, err := in.RelayServers(route)
		if err != nil {
			return c, err
		}
		c.Balance = route.GetBalance()
		for _, s := range servers {
			c.Servers = append(c.Servers, relay.Server{Target: relay.Target{Address: s.Address, AllocID: s.AllocID, Service: s.Service}, Weight: s.Weight})
		}
	}
	return c, nil
}

func addrPort(address string, port uint32) netip.AddrPort {
	ip, _ := netip.ParseAddr(address)
	return netip.AddrPortFrom(ip, uint16(port))
}
