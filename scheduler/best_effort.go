package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// OfferOf returns a node's capacity for best-effort work.
func OfferOf(n *berthv1.Node) topology.BestEffort {
	return topology.BestEffort{Milli: uint64(n.GetBestEffort().GetCpuMilli()), MemoryMiB: n.GetBestEffort().GetMemoryMib()}
}

// BestEffort reports whether the group runs on the capacity that other work does not use. Such a
// group preempts nothing.
func (g *Group) BestEffort() bool { return g.checks.bestEffort }

// bestEffortFailure returns why a node cannot run best-effort tasks of the drivers, or "".
func bestEffortFailure(n *berthv1.Node, drivers []string) string {
	if n.GetBestEffort() == nil {
		return "node offers no best-effort capacity"
	}
	for _, d := range n.GetDrivers() {
		if slices.Contains(drivers, d.GetName()) && !slices.Contains(d.GetCapabilities(), berthv1.CapabilityBestEffort) {
			return "driver " + d.GetName() + " does not support best-effort work"
		}
	}
	return ""
}
