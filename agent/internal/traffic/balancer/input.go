package balancer

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// inputFile holds the accepted input, for an agent that restarts while no server is reachable.
const inputFile = "input.json"

// errWaiting marks an input that the servers have yet to send.
var errWaiting = errors.New("waiting")

// desired returns the input that the servers ask for. It also subscribes to the data that this input and
// the accepted one need.
func (r *replica) desired() (*haproxy.Input, error) {
	if r.isSidecar() {
		return r.desiredSidecar()
	}
	lb := r.m.cfg.Resources.Get(traffickind.LoadBalancer.Ref(r.namespace, r.name))
	in := &haproxy.Input{
		Spec: traffickind.TCPPart(traffickind.LoadBalancer.Spec(lb)), Status: traffickind.LoadBalancerStatus(lb), Root: os.Geteuid() == 0, Namespace: r.namespace,
		Salt: fmt.Sprint(lb.GetCreateTime().AsTime().UnixNano(), lb.GetCreateRevision()),
	}
	r.sub.Want(append(r.topics(in), r.topics(r.accepted)...))
	if lb == nil {
		return nil, fmt.Errorf("%w for the load balancer", errWaiting)
	}
	if r.addAddresses(in); len(in.Binds) == 0 && len(in.Spec.GetListeners()) > 0 {
		return nil, fmt.Errorf("%w for an address", errWaiting)
	}
	if err := r.addDiscovered(in); err != nil {
		return nil, err
	}
	return in, r.addCertificates(in)
}

func (r *replica) topics(in *haproxy.Input) (topics []*berthv1.Topic) {
	if in == nil {
		return nil
	}
	for _, service := range traffickind.RoutedServices(in.Spec) {
		topics = append(topics, r.serviceTopic(service))
	}
	for _, c := range in.Status.GetCertificates() {
		if c.GetVariable() != "" {
			topics = append(topics, berthv1.VariableTopic(r.namespace, c.GetVariable()))
		}
	}
	return append(topics, r.meshTopics(in)...)
}

// addAddresses listens on the tenant addresses, or else on the pool's address, or else on granted ports. A
// service of the mesh never uses the pool's address.
func (r *replica) addAddresses(in *haproxy.Input) {
	grant, node, ports := r.alloc.Load().GetAssignment(), r.m.cfg.Node(), haproxy.Ports(in.Spec)
	addrPort := func(address string, port uint32) netip.AddrPort {
		ip, _ := netip.ParseAddr(address)
		return netip.AddrPortFrom(ip, uint16(port))
	}
	var addresses []string
	tenant := berthv1.TenantAddresses(grant.GetAttachments()...)
	for _, a := range tenant {
		in.Network, addresses = tenant[0].GetNetwork(), append(addresses, a.GetAddress())
	}
	if len(tenant) == 0 {
		addresses = traffickind.AnnouncedAddresses(in.Status.GetAnnounced())
	}
	for _, address := range addresses {
		for _, port := range ports {
			if len(tenant) > 0 || haproxy.MeshService(in.Spec, port) == "" {
				in.Binds = append(in.Binds, addrPort(address, port))
			}
		}
	}
	for _, p := range grant.GetPorts() {
		switch {
		case p.GetProtocol() == "udp":
		case p.GetName() == haproxy.HealthPort && len(tenant) > 0:
			in.Health = addrPort(addresses[0], p.Target())
		case p.GetName() == haproxy.HealthPort:
			in.Health = addrPort(p.AddressOn(node), p.GetPort())
		case len(addresses) == 0 && slices.Contains(ports, p.GetPort()), len(tenant) == 0 && haproxy.MeshService(in.Spec, p.GetPort()) != "":
			in.Binds = append(in.Binds, addrPort(p.AddressOn(node), p.GetPort()))
		}
	}
	// A new listener may take the number of the health port. The replica's successor gets another.
	in.Binds = slices.DeleteFunc(in.Binds, func(a netip.AddrPort) bool { return !a.IsValid() || a == in.Health })
}

// addDiscovered sets the latest known instances of the routed services, identity and policies.
func (r *replica) addDiscovered(in *haproxy.Input) error {
	instances := map[string][]*berthv1.ServiceInstance{}
	for _, service := range traffickind.RoutedServices(in.Spec) {
		var ok bool
		if known := r.sub.Get(r.serviceTopic(service)); known != nil {
			instances[service], ok = known.GetInstances(), true
		} else if r.accepted != nil {
			instances[service], ok = r.accepted.Instances[service]
		}
		if !ok {
			return fmt.Errorf("%w for the instances of service %q", errWaiting, service)
		}
	}
	in.Instances = instances
	return r.addMesh(in)
}

// addCertificates sets the latest known certificates.
func (r *replica) addCertificates(in *haproxy.Input) error {
	in.Certificates = map[string]string{}
	served := map[string]bool{}
	for _, c := range in.Status.GetCertificates() {
		name, pem := c.GetVariable(), ""
		if name == "" {
			continue
		}
		if items := r.sub.Get(berthv1.VariableTopic(r.namespace, name)).GetVariable().GetItems(); items["cert"] != "" && items["key"] != "" {
			pem = items["cert"] + "\n" + items["key"] + "\n"
		} else if r.accepted != nil {
			pem = r.accepted.Certificates[name]
		}
		if pem == "" {
			return fmt.Errorf("%w for the certificate in variable %q", errWaiting, name)
		}
		in.Certificates[name], served[c.GetListener()] = pem, true
	}
	for _, l := range in.Spec.GetListeners() {
		if l.GetTls() != nil && !served[l.GetName()] {
			return fmt.Errorf("%w for a certificate for listener %q", errWaiting, l.GetName())
		}
		for _, route := range l.GetRoutes() {
			if secret := route.GetBackendTls().GetSecret(); secret != "" && in.ClientCertificate(route) == "" {
				return fmt.Errorf("%w for the client certificate in variable %q", errWaiting, secret)
			}
		}
	}
	return nil
}

// load returns the saved input, or nil.
func (r *replica) load() *haproxy.Input {
	in := &haproxy.Input{}
	if jsonfile.Read(r.path(inputFile), in) != nil {
		return nil
	}
	return in
}

func (r *replica) save(in *haproxy.Input) error {
	return jsonfile.Write(r.path(inputFile), in, 0o600, atomicfile.NoSync)
}
