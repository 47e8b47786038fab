package egresspolicy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// markTenant sets Job.by_tenant if a tenant has chosen anything that the job's URLs are built from. A
// revert and a launch also keep the mark of the version that they copy.
func markTenant(ctx context.Context, s *feature.Submission) error {
	if s.Job.GetByTenant() || !rpc.IsTenant(ctx) || s.View.FeatureLevel() < kind.Since {
		return nil
	}
	if s.Op == feature.OpLaunch && !changesMeta(s.Job, s.View.Job(s.Job.GetNamespace(), s.Job.GetParent())) {
		return nil
	}
	s.Job = proto.CloneOf(s.Job)
	s.Job.ByTenant = true
	return nil
}

// changesMeta reports whether a dispatch has passed a value, which a URL can interpolate.
func changesMeta(child, parent *berthv1.Job) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(child.GetMeta())), func(key string) bool { return child.GetMeta()[key] != parent.GetMeta()[key] })
}

// checkPorts refuses the ports of a tenant's job through which a health check or a load balancer would
// connect to a service of the node instead of the allocation.
func checkPorts(view *state.View, job *berthv1.Job) error {
	if !job.GetByTenant() {
		return nil
	}
	policy := outbound.Policy(view, true)
	for _, g := range job.GetGroups() {
		if g.UsesHostNetwork() || g.NetworkMode() == berthv1.NetworkTenant { // the first needs a grant, and the second uses no port of the node
			continue
		}
		for _, p := range g.GetNetwork().GetPorts() {
			at := fmt.Sprintf("job.groups[%s].network.ports[%s]", g.GetName(), p.GetName())
			if ip, err := netip.ParseAddr(p.GetHostAddress()); err == nil && ip.Unmap().IsLoopback() {
				if policy.Check(netip.AddrPortFrom(ip, uint16(p.GetStatic()))) != nil {
					return problem.New(problem.Denied, at+".host_address", "tenants cannot publish a port on a node's loopback address").
						WithRemedy("omit host_address, or ask an operator to add %q to allow_addresses in the resource egress_policy", ip)
				}
			}
			if p.GetProtocol() == "udp" && checksOverTCP(g, p.GetName()) {
				return problem.New(problem.Invalid, at+".protocol", "a check connects to the port over TCP, but only UDP is published").
					WithRemedy("omit protocol to publish both, or check another port")
			}
		}
	}
	return nil
}

func checksOverTCP(g *berthv1.Group, port string) bool {
	for _, service := range g.GetServices() {
		for _, c := range service.GetChecks() {
			if kind := cmp.Or(c.GetType(), c.GetName()); kind != "script" && kind != "image" && cmp.Or(c.GetPort(), service.GetPort()) == port {
				return true
			}
		}
	}
	return false
}
