package berthv1

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

const (
	// MeshTask is the name of the mesh's sidecar.
	MeshTask = "berth-mesh"
	// MeshSource is the sidecar's Injection.source.
	MeshSource = "mesh/sidecar"
	// MaxMeshPorts limits a meshed group's ports, and its upstreams.
	MaxMeshPorts = 64
	// MeshInboundPort is the sidecar's port for the group's first port. Those of the others follow.
	MeshInboundPort = 15000
	// MeshOutboundPort is the same for the upstreams.
	MeshOutboundPort = MeshInboundPort + MaxMeshPorts
)

// MeshAddress returns the address that the name of a group's i-th upstream resolves to. It is in a
// reserved range, and never leaves the group's network namespace.
func MeshAddress(i int) netip.Addr { return netip.AddrFrom4([4]byte{240, 240, 0, byte(i + 1)}) }

// IsMeshSidecar reports whether admission injected the task for the group's mesh block.
func (x *Task) IsMeshSidecar() bool { return x.GetInjected().GetSource() == MeshSource }

// MeshesPort reports whether the group's sidecar receives the connections to a port.
func (g *Group) MeshesPort(name string) bool {
	return g.GetMesh() != nil && name != "" && !slices.Contains(g.GetMesh().GetOpenPorts(), name)
}

// MeshServices returns the names of a group's services that accept mutual TLS. The replicas of a load
// balancer have a service with a port only for a listener with mesh_service.
func (x *Job) MeshServices(g *Group) (names []string) {
	for _, s := range g.GetServices() {
		if g.MeshesPort(s.GetPort()) || s.GetPort() != "" && strings.HasPrefix(x.GetOwner(), "load_balancer/") {
			names = append(names, s.GetName())
		}
	}
	return names
}

// SVIDTopic returns the topic of a task's X.509 identity. peer is empty, except for a peering's gateway.
func SVIDTopic(allocID, task, peer string) *Topic {
	return &Topic{Topic: &Topic_Svid{Svid: &SVIDName{AllocId: allocID, Task: task, Peer: peer}}}
}

// PolicyTopic returns the topic of a service's service_policy.
func PolicyTopic(namespace, service string) *Topic {
	return &Topic{Topic: &Topic_Policy{Policy: &ServiceName{Namespace: namespace, Service: service}}}
}

// CallerOf returns the caller that a group's tasks are. Child jobs have generated names that no policy
// could match, so they use their parent's.
func CallerOf(job *Job, group string) *ServiceCaller {
	if name, ok := strings.CutPrefix(job.GetOwner(), "load_balancer/"); ok {
		return &ServiceCaller{Namespace: job.GetNamespace(), LoadBalancer: name}
	}
	return &ServiceCaller{Namespace: job.GetNamespace(), Job: cmp.Or(job.GetParent(), job.GetName()), Group: group}
}

// Path returns the longest prefix that the paths of the caller's SPIFFE IDs share.
func (x *ServiceCaller) Path() (path string) {
	for _, part := range [][2]string{{"peer", x.GetPeer()}, {"ns", x.GetNamespace()}, {"load_balancer", x.GetLoadBalancer()}, {"job", x.GetJob()}, {"group", x.GetGroup()}} {
		if part[1] != "" {
			path += "/" + part[0] + "/" + part[1]
		}
	}
	return path
}

// ParseCaller returns the caller that a SPIFFE ID belongs to. It ignores the parts that it does not know.
func ParseCaller(id string) *ServiceCaller {
	c := &ServiceCaller{}
	fields := map[string]*string{"peer": &c.Peer, "ns": &c.Namespace, "load_balancer": &c.LoadBalancer, "job": &c.Job, "group": &c.Group}
	for parts := strings.Split(strings.TrimPrefix(id, "spiffe://"), "/")[1:]; len(parts) >= 2; parts = parts[2:] {
		if field := fields[parts[0]]; field != nil {
			*field = parts[1]
		}
	}
	return c
}
