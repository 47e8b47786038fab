package balancer

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkAgents returns an error if an agent that runs or may run a replica would ignore a field of the spec.
func (b *balancer) checkAgents() (err error) {
	spec := proto.CloneOf(b.spec)
	spec.VirtualAddresses = nil // agents do not read it
	needed := berthv1.RequirementOf(spec)
	if needed.Level <= resource.LoadBalancer.Since {
		return nil
	}
	replicas := b.replicas()
	b.candidates("", 1, func(node *berthv1.Node) bool {
		if node.AgentFeatureLevel() < needed.Level && (usable(node) || slices.ContainsFunc(replicas, func(r replica) bool { return r.GetNodeId() == node.GetId() })) {
			err = problem.New(problem.Unsupported, needed.Feature, "the agent of node %s is too old for this use of %s", node.GetName(), needed.Feature).
				WithRemedy("upgrade or drain the node, or choose another node_pool")
		}
		return err != nil
	})
	return err
}
