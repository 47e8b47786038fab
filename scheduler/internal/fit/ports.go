package fit

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// PortNeed is a requested port or range of ports.
type PortNeed struct {
	name   string
	Static uint32
	// Range starts at 0 for a dynamic port.
	Range topology.PortRange
	to    uint32 // the port inside the task, or 0 if it equals the host port
	// mapped is set if the agent or a driver binds the port on the host. Otherwise the task binds
	// it, or a CNI network decides.
	mapped bool
	// onNodeAddress is set if the port is published only on the node's own address.
	onNodeAddress bool
}

// String formats a static port, such as "8080" or "127.0.0.1:8000-8010/udp".
func (p *PortNeed) String() string { return berthv1.PortRange(p.Range).String() }

// UsedByHost reports whether mapping a static port would take it from a program on the host.
func (p *PortNeed) UsedByHost(m *topology.Machine) bool {
	return p.mapped && slices.ContainsFunc(m.HostPorts, p.Range.Conflicts)
}

func (p *PortNeed) count() int { return int(p.Range.Last-p.Range.First) + 1 }

// at returns the range that starts at first.
func (p *PortNeed) at(first uint16) topology.PortRange {
	r := p.Range
	r.First, r.Last = first, first+(r.Last-r.First)
	return r
}

// ToGrant returns the grant of the port on a node with the given address.
func (p *PortNeed) ToGrant(port uint32, address string) *berthv1.PortGrant {
	g := &berthv1.PortGrant{
		Name: p.name, Port: port, To: cmp.Or(p.to, port), Address: cmp.Or(berthv1.PortRange(p.Range).SingleAddress(), address),
		Protocol: p.Range.Protocol, HostAddress: p.Range.Address,
	}
	if p.onNodeAddress {
		g.HostAddress = berthv1.HostAddressNode
	}
	if p.count() > 1 {
		g.Count = uint32(p.count())
	}
	return g
}

func (req *Request) compilePorts(group *berthv1.Group) {
	mode, forwards := group.NetworkMode(), group.MapsPorts()
	if mode == berthv1.NetworkTenant {
		return // no port of the node is used
	}
	for _, p := range group.GetNetwork().GetPorts() {
		need := PortNeed{name: p.GetName(), Static: p.GetStatic(), Range: topology.PortRange(p.Range())}
		need.onNodeAddress = p.GetHostAddress() == berthv1.HostAddressNode
		if forwards {
			need.to, need.mapped = p.GetTo(), mode == berthv1.NetworkBridge || mode == berthv1.NetworkHost
		}
		if need.Static == 0 {
			req.DynamicPorts += need.count()
		} else {
			req.staticPorts = append(req.staticPorts, need.Range)
		}
		req.Ports = append(req.Ports, need)
	}
}

// choosePorts chooses the lowest free dynamic ports.
func (x *Fitter) choosePorts(u *topology.Usage, req *Request) bool {
	x.choice.Ports = x.choice.Ports[:0]
	next := 0
	for i := range req.Ports {
		p := &req.Ports[i]
		first := uint16(p.Static)
		if first == 0 {
			first = req.nextDynamic(u, p, &next)
		} else if p.UsedByHost(u.Machine()) {
			return false
		}
		if first == 0 {
			return false
		}
		x.choice.Ports = append(x.choice.Ports, first)
	}
	return true
}

// nextDynamic returns the start of the lowest free range for p from *next on, and advances *next
// past that range. It returns 0 if there is none.
func (req *Request) nextDynamic(u *topology.Usage, p *PortNeed, next *int) uint16 {
	if *next+p.count()-1 > math.MaxUint16 {
		return 0
	}
	r, ok := u.NextRange(p.at(uint16(*next)), req.staticPorts)
	if ok {
		*next = int(r.Last) + 1
	}
	return r.First
}

// FreeDynamicPorts returns how many of the request's dynamic ports a node can grant.
func (req *Request) FreeDynamicPorts(u *topology.Usage) (n int) {
	next := 0
	for i := range req.Ports {
		if p := &req.Ports[i]; p.Static == 0 && req.nextDynamic(u, p, &next) != 0 {
			n += p.count()
		}
	}
	return n
}

// grantPorts adds the chosen ports to the choice's grant.
func (req *Request) grantPorts(c *Choice) {
	for i, first := range c.Ports {
		c.Grant.AddPorts(req.Ports[i].at(first))
	}
}

// ChosenPorts recovers Choice.Ports from the grant of a choice.
func (req *Request) ChosenPorts(g *topology.Grant) (chosen []uint16) {
	plain, ranges := g.Ports, g.PortRanges
	for i := range req.Ports {
		if req.Ports[i].Range.Plain() {
			chosen, plain = append(chosen, plain[0]), plain[1:]
		} else {
			chosen, ranges = append(chosen, ranges[0].First), ranges[1:]
		}
	}
	return chosen
}

// verifyPorts checks the granted ports, and returns them with the other fields set from the request.
func (req *Request) verifyPorts(m *topology.Machine, n *berthv1.Node, proposed []*berthv1.PortGrant) ([]*berthv1.PortGrant, error) {
	if len(proposed) != len(req.Ports) {
		return nil, invalid("assignment.ports", "%d granted, %d requested", len(proposed), len(req.Ports))
	}
	byName := map[string]*berthv1.PortGrant{}
	for _, p := range proposed {
		byName[p.GetName()] = p
	}
	out := make([]*berthv1.PortGrant, len(req.Ports))
	for i, want := range req.Ports {
		p := byName[want.name]
		field, first := "assignment.ports["+strconv.Quote(want.name)+"]", int64(p.GetPort())
		switch {
		case p == nil:
			return nil, invalid(field, "the port is requested but not granted")
		case want.Static != 0 && p.GetPort() != want.Static:
			return nil, invalid(field, "the port must be %d", want.Static)
		case want.Static == 0 && (first < int64(max(m.MinPort, 1)) || first+int64(want.count())-1 > int64(m.MaxPort)):
			return nil, invalid(field, "%d is outside the node's dynamic port range %d-%d", p.GetPort(), m.MinPort, m.MaxPort)
		case (want.Static == 0 || want.mapped) && slices.ContainsFunc(m.HostPorts, want.at(uint16(first)).Conflicts):
			return nil, invalid(field, "port %s is in use by a program on the host", berthv1.PortRange(want.at(uint16(first))))
		}
		out[i] = want.ToGrant(p.GetPort(), n.GetAddress())
	}
	return out, nil
}
