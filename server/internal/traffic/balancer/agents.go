package balancer

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// requirement returns the feature level that the replicas' agents need.
func (b *balancer) requirement() berthv1.Requirement {
	spec := proto.CloneOf(b.spec)
	spec.VirtualAddresses = nil // agents do not read it
	return berthv1.RequirementOf(spec)
}

// constraints keep the replicas apart, and off older agents that become usable after checkAgents has
// passed. Changing them restarts no replica.
func (b *balancer) constraints() []*berthv1.Constraint {
	all := []*berthv1.Constraint{{Operator: "distinct_hosts"}}
	if level := b.requirement().Level; level > traffickind.LoadBalancer.Since {
		all = append(all, &berthv1.Constraint{Attribute: haproxy.Attribute + ".feature_level", Operator: ">=", Value: fmt.Sprint(level)})
	}
	return all
}

// checkAgents returns an error if an agent that runs or may run a replica would ignore a field of the spec.
func (b *balancer) checkAgents() (err error) {
	needed := b.requirement()
	if needed.Level <= traffickind.LoadBalancer.Since {
		return nil
	}
	if b.oldestAgent >= needed.Level {
		b.watchBelow = max(b.watchBelow, needed.Level)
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
