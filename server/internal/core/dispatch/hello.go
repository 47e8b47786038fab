package dispatch

import (
	"slices"

	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// The range of agent protocol versions that this server speaks.
const (
	minProtocol = 2
	maxProtocol = 2
)

const upgradeAgent = "upgrade the agent and restart it; its tasks keep running"

// negotiate returns the newest protocol version that both sides speak.
func negotiate(hello *berthv1.Hello) (uint32, error) {
	oldest, newest := hello.GetProtocol(), max(hello.GetProtocol(), hello.GetMaxProtocol())
	if oldest <= maxProtocol && newest >= minProtocol {
		return min(newest, maxProtocol), nil
	}
	remedy := "upgrade the servers first, then the agents"
	if newest < minProtocol {
		remedy = upgradeAgent
	}
	return 0, problem.New(problem.Unsupported, "hello.protocol", "the agent speaks protocol versions %d to %d, this server %d to %d",
		oldest, newest, minProtocol, maxProtocol).WithRemedy("%s", remedy)
}

// checkHello validates the first message of a session and returns the negotiated protocol.
func (d *Dispatcher) checkHello(hello *berthv1.Hello) (uint32, error) {
	if hello == nil {
		return 0, problem.New(problem.Invalid, "hello", "the first message of a session must be hello")
	}
	protocol, err := negotiate(hello)
	switch node, cluster := hello.GetNode(), d.cfg.Store.ClusterID(); {
	case err != nil:
	case node.GetId() == "" || node.GetName() == "":
		err = problem.New(problem.Invalid, "hello.node", "a node needs an id and a name")
	case node.AgentFeatureLevel() < state.MinFeatureLevel:
		err = problem.New(problem.Unsupported, "", "the agent of node %s supports feature level %d, but the servers need at least %d",
			node.GetName(), node.AgentFeatureLevel(), state.MinFeatureLevel).WithRemedy(upgradeAgent)
	case d.cfg.Cluster.LastContact() > d.cfg.Timing.Redirect:
		err = problem.New(problem.Unavailable, "", "%w", errLeaderless).WithRemedy("dial another server")
	case cluster == "":
		err = problem.New(problem.Unavailable, "", "this server has not loaded the cluster's state yet").WithRemedy("dial again")
	case hello.GetClusterId() != "" && hello.GetClusterId() != cluster:
		err = problem.New(problem.Conflict, "", "node %s belongs to cluster %s, but this server belongs to cluster %s", node.GetName(), hello.GetClusterId(), cluster).
			WithRemedy("correct the agent's server addresses, restore a snapshot of the node's cluster, or start the agent with an empty data directory")
	default:
		err = d.checkDowngrade(node)
	}
	return protocol, err
}

// checkDowngrade refuses an agent that was downgraded while its node has allocations that need
// a newer one. The agent would run them and ignore the fields that it does not know.
func (d *Dispatcher) checkDowngrade(node *berthv1.Node) error {
	level := node.AgentFeatureLevel()
	if level >= berthv1.FeatureLevel() {
		return nil
	}
	rows, _ := d.cfg.Store.OnNode(node.GetId())
	for _, row := range rows {
		alloc := row.Alloc()
		if !alloc.Wanted() || alloc.Ended() || alloc.GetStatus() == berthv1.Alloc_lost {
			continue
		}
		job := d.cfg.Store.JobVersion(row.Namespace(), row.Job(), row.JobVersion())
		if need := requirementOf(job, alloc); need.Level > level {
			return problem.New(problem.Unsupported, "", "job %q on node %s uses %s, which needs feature level %d, but the agent supports level %d",
				row.Job(), node.GetName(), need.Feature, need.Level, level).WithRemedy("upgrade the agent, or stop the job")
		}
	}
	return nil
}

// requirementOf returns the feature level that an agent needs to keep running an allocation. A gang's member that
// was placed without a tunnel needs none. The job's other requirements are within state.MinFeatureLevel.
func requirementOf(job *berthv1.Job, alloc *berthv1.Alloc) berthv1.Requirement {
	g := job.GroupNamed(alloc.GetGroup())
	isTunnel := func(p *berthv1.PortGrant) bool { return p.GetName() == berthv1.TunnelPort }
	if job.TunnelsGang(g) && !slices.ContainsFunc(alloc.GetAssignment().GetPorts(), isTunnel) {
		return berthv1.RequirementOf(g)
	}
	return tenancy.GroupRequirement(job, g)
}
