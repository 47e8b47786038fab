package scheduler

import (
	"github.com/berthd/berth/internal/lib/bytesize"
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

// vmMemoryFailure returns why a node cannot run overcommitted VMs of a full size, or "". A VM that outgrew its host
// would stay paused even if it were alone there.
func vmMemoryFailure(n *berthv1.Node, mib uint64) string {
	if mib == 0 {
		return ""
	}
	if n.AgentFeatureLevel() < berthv1.MemoryOvercommitLevel {
		return "agent must be upgraded to overcommit memory"
	}
	var grantable uint64
	for _, c := range n.GetHardware().GetCells() {
		grantable += c.GetMemoryMib() - min(c.GetMemoryMib(), c.GetReservedMemoryMib())
	}
	if grantable < mib {
		return "node has less than the " + bytesize.FormatExact(mib) + " of memory that the VM may use"
	}
	return ""
}

// requestInPlace returns the request with which an instance that has the grant old is resized or started on its node.
// A VM that runs with all its memory reserved is bound to its NUMA cells, so it keeps reserving everything.
func (g *Group) requestInPlace(n *berthv1.Node, old *berthv1.Assignment) *fit.Request {
	if !old.GetStopped() && old.OvercommittedMiB() == 0 || vmMemoryFailure(n, g.checks.vmMemoryMiB) != "" {
		return g.req.InFull()
	}
	return g.req
}
