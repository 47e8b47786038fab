package dispatch

import (
	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

func virtualIPRef(name *berthv1.ServiceName) *berthv1.ResourceRef {
	return resource.VirtualIP.Ref(name.GetNamespace(), name.GetService())
}

// virtualInstance describes a virtual IP, which may be nil, for DNS. It returns nil if there is no address.
func virtualInstance(r *berthv1.Resource) *berthv1.ServiceInstance {
	network, addresses := r.VirtualAddresses()
	if len(addresses) == 0 || r.GetDeleteTime() != nil {
		return nil
	}
	i := &berthv1.ServiceInstance{Network: network, Address: addresses[0].String(), Ready: true}
	if ports := resource.VirtualPorts(resource.VirtualIP.Spec(r)); len(ports) > 0 {
		i.Port = uint32(ports[0].First)
	}
	for _, a := range addresses {
		i.Addresses = append(i.Addresses, &berthv1.TenantAddress{Network: network, Address: a.String()})
	}
	return i
}

// withVirtualIPs adds the virtual IPs to the names of a zone. It returns false if there are too many.
func withVirtualIPs(view *state.View, names []*berthv1.Known) (_ []*berthv1.Known, complete bool) {
	var byKey map[string]*berthv1.Known
	count := 0
	for r := range view.Resources(resource.VirtualIP.Name, "") {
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
