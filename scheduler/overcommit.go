package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// useOf returns the usage of one of the group's grants. Quotas count overcommitted memory too.
func (g *Group) useOf(m *topology.Machine, grant *topology.Grant) Use {
	use := useOfGrant(m, grant)
	use.MemoryMiB += g.req.OvercommittedMiB
	return use
}

// requestInPlace returns the request with which an instance that has the grant old is resized or started on its node.
// A VM that runs with all its memory reserved is bound to its NUMA cells, so it keeps reserving everything.
func (g *Group) requestInPlace(n *berthv1.Node, old *berthv1.Assignment) *fit.Request {
	if !old.GetStopped() && old.OvercommittedMiB() == 0 || n.AgentFeatureLevel() < berthv1.MemoryOvercommitLevel {
		return g.req.InFull()
	}
	return g.req
}
