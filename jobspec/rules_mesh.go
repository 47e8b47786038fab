package jobspec

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The smallest sidecar that HAProxy runs in.
const (
	minMeshCPU    = 10
	minMeshMemory = 32
)

// mesh checks a group's mesh block, and the fields that need one.
func (c *checker) mesh(job *berthv1.Job, g *berthv1.Group, path string) {
	c.meshServices(g, path)
	m, at := g.GetMesh(), path+".mesh"
	if m == nil {
		return
	}
	switch mode := g.NetworkMode(); {
	case g.MetalTask() != nil || slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack):
		c.add(at, "use a load_balancer as its gateway, with mesh_service or allow_from", "a VM or a machine cannot have a sidecar")
	case mode == berthv1.NetworkHost || mode == berthv1.NetworkNone:
		c.add(path+".network.mode", `use "bridge", "tenant" or "cni/NAME"`, "a group in the mesh cannot use the network mode %q", mode)
	}
	if ttl := m.GetCertificateTtl(); ttl != nil && (ttl.AsDuration() < berthv1.MinIdentityTTL || ttl.AsDuration() > berthv1.MaxIdentityTTL) {
		c.add(at+".certificate_ttl", "use 10s to 24h", "certificate_ttl %s is out of range", ttl.AsDuration())
	}
	if cmp.Or(m.GetCpuMilli(), minMeshCPU) < minMeshCPU || cmp.Or(m.GetMemoryMib(), minMeshMemory) < minMeshMemory {
		c.add(at, "", "the sidecar needs at least %dm of CPU and %d MiB of memory", minMeshCPU, minMeshMemory)
	}
	if max(len(m.GetUpstreams()), len(g.GetNetwork().GetPorts())) > berthv1.MaxMeshPorts {
		c.add(at, "", "a group in the mesh has at most %d upstreams and %[1]d ports", berthv1.MaxMeshPorts)
	}
	for _, name := range m.GetOpenPorts() {
		c.port(g, cmp.Or(name, " "), at+".open_ports")
	}
	for i, key := range elementKeysOf(m, "upstreams") {
		c.upstream(job, g, m.GetUpstreams()[i], at+".upstreams["+key+"]")
	}
	c.meshPorts(g, path)
}

func (c *checker) upstream(job *berthv1.Job, g *berthv1.Group, u *berthv1.MeshUpstream, at string) {
	switch namespace := u.GetNamespace(); {
	case u.GetService() != "" && !dnsLabel.MatchString(u.GetService()):
		c.add(at+".service", "use the service's name, and set namespace separately", "invalid service name %q", syntax.Clip(u.GetService()))
	case namespace == "":
	case !tenantnet.IsNamespace(namespace):
		c.add(at+".namespace", "", "invalid namespace %q", syntax.Clip(namespace))
	case g.NetworkMode() == berthv1.NetworkTenant && namespace != cmp.Or(job.GetNamespace(), "default"):
		c.add(at+".namespace", "remove namespace", "a group on a tenant network sees only the services of its own namespace")
	}
}

func (c *checker) meshPorts(g *berthv1.Group, path string) {
	const last = berthv1.MeshOutboundPort + berthv1.MaxMeshPorts - 1
	for i, key := range elementKeysOf(g.GetNetwork(), "ports") {
		p, at := g.GetNetwork().GetPorts()[i], path+".network.ports["+key+"]"
		switch first := cmp.Or(p.GetTo(), p.GetStatic()); {
		case first != 0 && first <= last && first+max(1, p.GetCount()) > berthv1.MeshInboundPort:
			c.add(at, "set to", "the sidecar uses the ports %d-%d", berthv1.MeshInboundPort, last)
		case g.MeshesPort(p.GetName()) && (p.GetProtocol() == "udp" || p.GetCount() > 1):
			c.add(at, "add it to mesh.open_ports", "the mesh carries only single TCP ports")
		}
	}
}

func (c *checker) meshServices(g *berthv1.Group, path string) {
	for i, key := range elementKeysOf(g, "services") {
		s, at := g.GetServices()[i], path+".services["+key+"]"
		first := slices.IndexFunc(g.GetServices(), func(o *berthv1.Service) bool { return o.GetPort() == s.GetPort() })
		switch meshed := g.MeshesPort(s.GetPort()); {
		case !meshed && s.GetProtocol() != "":
			c.add(at+".protocol", "add a mesh block and a port, or remove protocol", "protocol has no effect on a service outside the mesh")
		case meshed && first < i:
			c.add(at+".port", "use another port, or a tag", "services %q and %q share a port, which can have only one policy", syntax.Clip(g.GetServices()[first].GetName()), syntax.Clip(s.GetName()))
		}
	}
}
