package berthv1

import "strings"

// Key returns a string that is equal for equal topics, and "" for an empty topic.
func (t *Topic) Key() string {
	switch t := t.GetTopic().(type) {
	case *Topic_Service:
		return "service:" + t.Service.GetNamespace() + "/" + t.Service.GetService()
	case *Topic_Address:
		return "address:" + t.Address
	case *Topic_Node:
		return "node:" + t.Node
	case *Topic_Variable:
		return "variable:" + t.Variable.GetNamespace() + "/" + t.Variable.GetVariable()
	case *Topic_GangOf:
		return "gang:" + t.GangOf
	case *Topic_GatewayOf:
		return "gateway:" + t.GatewayOf
	case *Topic_Identity:
		return "identity:" + t.Identity.GetAllocId() + "/" + t.Identity.GetTask()
	case *Topic_Instance:
		return "instance:" + t.Instance.GetNamespace() + "/" + t.Instance.GetName() + "@" + t.Instance.GetAddress()
	case *Topic_Svid:
		return "svid:" + t.Svid.GetAllocId() + "/" + t.Svid.GetTask() + "/" + t.Svid.GetPeer()
	case *Topic_Policy:
		return "policy:" + t.Policy.GetNamespace() + "/" + t.Policy.GetService()
	case *Topic_Zone:
		return "zone"
	case *Topic_PublishedPorts:
		return "published-ports"
	}
	return ""
}

// ServiceTopic returns the topic for a service's instances.
func ServiceTopic(namespace, service string) *Topic {
	return &Topic{Topic: &Topic_Service{Service: &ServiceName{Namespace: namespace, Service: service}}}
}

// ImportTopic returns the topic for the local gateways that lead to a peer's service. It has the form
// of a service's topic, so a server that has no peers answers that the service does not exist.
func ImportTopic(region, namespace, service string) *Topic {
	return ServiceTopic(namespace, service+"@"+region)
}

// Import returns the service and the region of a name from ImportTopic.
func (x *ServiceName) Import() (service, region string, ok bool) {
	return strings.Cut(x.GetService(), "@")
}

// AddressTopic returns the topic for the owner of an IP address.
func AddressTopic(address string) *Topic { return &Topic{Topic: &Topic_Address{Address: address}} }

// InstanceTopic returns the topic for the tenant addresses of the instance "GROUP-INDEX.JOB".
func InstanceTopic(namespace, name string) *Topic {
	return &Topic{Topic: &Topic_Instance{Instance: &InstanceName{Namespace: namespace, Name: name}}}
}

// TenantAddressTopic returns the topic for the instances of a namespace that have a tenant address.
func TenantAddressTopic(namespace, address string) *Topic {
	return &Topic{Topic: &Topic_Instance{Instance: &InstanceName{Namespace: namespace, Address: address}}}
}

// TenantAddresses returns the addresses of grants, in order.
func TenantAddresses(grants ...*AttachmentGrant) (all []*TenantAddress) {
	for _, g := range grants {
		for _, prefix := range g.GetAddresses() {
			address, _, _ := strings.Cut(prefix, "/")
			all = append(all, &TenantAddress{Network: g.GetNetwork(), Address: address})
		}
	}
	return all
}

// NodeTopic returns the topic for a node name.
func NodeTopic(name string) *Topic { return &Topic{Topic: &Topic_Node{Node: name}} }

// VariableTopic returns the topic for a variable.
func VariableTopic(namespace, name string) *Topic {
	return &Topic{Topic: &Topic_Variable{Variable: &VariableName{Namespace: namespace, Variable: name}}}
}

// ZoneTopic returns the topic for all service and node names.
func ZoneTopic() *Topic { return &Topic{Topic: &Topic_Zone{Zone: true}} }

// PublishedPortsTopic returns the topic for the ports that allocations publish on all nodes.
func PublishedPortsTopic() *Topic { return &Topic{Topic: &Topic_PublishedPorts{PublishedPorts: true}} }

// ForDNS returns a copy with only the fields that DNS answers need.
func (x *Known) ForDNS() *Known {
	k := &Known{Topic: x.GetTopic(), NodeName: x.GetNodeName(), NodeAddress: x.GetNodeAddress(), VirtualIp: x.GetVirtualIp()}
	for _, i := range x.GetInstances() {
		k.Instances = append(k.Instances, &ServiceInstance{
			Namespace: i.GetNamespace(), Service: i.GetService(), Address: i.GetAddress(), Port: i.GetPort(), Tags: i.GetTags(), Ready: i.GetReady(),
			Network: i.GetNetwork(), Addresses: i.GetAddresses(),
		})
	}
	return k
}
