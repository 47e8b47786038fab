package dispatch

import (
	"strings"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func virtualIPRef(name *berthv1.ServiceName) *berthv1.ResourceRef {
	return networkkind.VirtualIP.Ref(name.GetNamespace(), name.GetService())
}

// balancerRef returns the load balancer whose replicas have a service's name, or nil.
func balancerRef(name *berthv1.ServiceName) *berthv1.ResourceRef {
	if balancer, ok := strings.CutPrefix(name.GetService(), tenantnet.LoadBalancerName("")); ok {
		return traffickind.LoadBalancer.Ref(name.GetNamespace(), balancer)
	}
	return nil
}

// stableInstance describes a service's virtual IP or pool addresses for DNS. It returns nil if there are none.
func stableInstance(view *state.View, name *berthv1.ServiceName) *berthv1.ServiceInstance {
	ref := balancerRef(name)
	if i := virtualInstance(view.Resource(virtualIPRef(name))); i != nil || ref == nil {
		return i
	}
	addresses := traffickind.AnnouncedAddresses(traffickind.LoadBalancerStatus(view.Resource(ref)).GetAnnounced())
	if len(addresses) == 0 {
		return nil
	}
	i := &berthv1.ServiceInstance{Address: addresses[0], Ready: true}
	for _, a := range addresses[1:] {
		i.Addresses = append(i.Addresses, &berthv1.TenantAddress{Address: a})
	}
	return i
}

// virtualInstance describes a virtual IP, which may be nil, for DNS. It returns nil if there is no address.
func virtualInstance(r *berthv1.Resource) *berthv1.ServiceInstance {
	network, addresses := r.VirtualAddresses()
	if len(addresses) == 0 || r.GetDeleteTime() != nil {
		return nil
	}
	i := &berthv1.ServiceInstance{Network: network, Address: addresses[0].String(), Ready: true}
	if ports := networkkind.VirtualPorts(networkkind.VirtualIP.Spec(r)); len(ports) > 0 {
		i.Port = uint32(ports[0].First)
	}
	for _, a := range addresses {
		i.Addresses = append(i.Addresses, &berthv1.TenantAddress{Network: network, Address: a.String()})
	}
	return i
}

// withVirtualIPs adds the virtual IPs and pool addresses to the names of a zone. It returns false if there are too many.
func withVirtualIPs(view *state.View, names []*berthv1.Known) (_ []*berthv1.Known, complete bool) {
	for _, k := range names {
		if name := k.GetTopic().GetService(); balancerRef(name) != nil {
			k.VirtualIp = stableInstance(view, name)
		}
	}
	var byKey map[string]*berthv1.Known
	count := 0
	for r := range view.Resources(networkkind.VirtualIP.Name, "") {
		if count++; count > maxZoneInstances {
			return nil, false
		}
		if byKey == nil {
			byKey = map[string]*berthv1.Known{}
			for _, k := range names {
				byKey[k.GetTopic().Key()] = k
			}
		}
		topic, i := berthv1.ServiceTopic(r.GetNamespace(), r.GetName()), virtualInstance(r)
		if k := byKey[topic.Key()]; k != nil {
			k.VirtualIp = i
		} else if i != nil {
			names = append(names, &berthv1.Known{Topic: topic, VirtualIp: i})
		}
	}
	return names, true
}
