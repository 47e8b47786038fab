package fsm

import (
	"iter"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
	"github.com/berthd/berth/server/internal/core/state"
)

// grants tracks the resources in use on every node. It is derived from the allocations, rebuilt
// after a restore, and not part of the state's hash.
type grants struct {
	nodes   map[string]*topology.Usage
	quotas  scheduler.Ledger
	scratch topology.Grant
	// Nodes with identical hardware share a topology.Machine.
	hardware scheduler.Machines
	usages   topology.Slab
}

func newGrants() *grants { return &grants{nodes: map[string]*topology.Usage{}} }

// rebuild computes the grants of a whole state.
func (g *grants) rebuild(view *state.View) {
	for node := range view.Nodes("") {
		if hardware, err := g.hardware.Of(node); err == nil {
			g.nodes[node.GetId()] = g.usages.NewUsage(hardware)
			g.setOffer(node)
		}
		g.followStatus(node, view.FeatureLevel())
	}
	var usages []*topology.Usage // by node number
	var last state.AllocRow      // the row whose grant is in scratch
	readable := false
	for alloc := range view.AllocRowsAsStored() {
		if !alloc.HoldsGrant() {
			continue
		}
		if !alloc.Kin(&last) {
			last, readable = *alloc, scheduler.GrantInto(&g.scratch, alloc.Assignment()) == nil
		}
		n := alloc.NodeNumber()
		if n >= len(usages) {
			usages = append(usages, make([]*topology.Usage, n+1-len(usages))...)
		}
		if usages[n] == nil {
			usages[n] = g.nodes[alloc.NodeID()]
		}
		if readable && usages[n] != nil {
			usages[n].Force(&g.scratch)
		}
	}
	for ns := range view.Namespaces() {
		g.quotas.Open(ns.GetName(), ns.EffectiveQuota(), g.heldIn(view, ns.GetName()))
		g.quotas.SetBorrowing(ns.GetName(), ns.GetBorrow())
	}
}

// setHardware records a node's new or changed hardware. Existing grants are kept, even if they no
// longer fit. It does nothing if the hardware is unchanged.
func (g *grants) setHardware(nodeID string, hardware *topology.Machine, allocs iter.Seq[*state.AllocRow]) {
	if usage := g.nodes[nodeID]; usage != nil && usage.Machine() == hardware {
		return
	}
	usage := g.usages.NewUsage(hardware)
	g.nodes[nodeID] = usage
	g.quotas.DropNode(nodeID)
	for alloc := range allocs {
		if alloc.HoldsGrant() && scheduler.GrantInto(&g.scratch, alloc.Assignment()) == nil {
			usage.Force(&g.scratch)
			g.quotas.Hold(alloc.Namespace(), nodeID, alloc.Assignment())
		}
	}
}

func (g *grants) setOffer(node *berthv1.Node) {
	if usage := g.nodes[node.GetId()]; usage != nil {
		usage.SetOffer(scheduler.OfferOf(node))
	}
}

func (g *grants) deleteNode(nodeID string) {
	delete(g.nodes, nodeID)
	g.quotas.DropNode(nodeID)
	g.quotas.SetExempt(nodeID, false)
}

// usage returns a node's usage, or an error if it is unknown.
func (g *grants) usage(nodeID string) (*topology.Usage, error) {
	if usage := g.nodes[nodeID]; usage != nil {
		return usage, nil
	}
	return nil, problem.New(problem.Conflict, "node "+nodeID, "the node has no inventory")
}

// take adds a grant to a node's usage, or returns an error that names the unavailable resource.
func (g *grants) take(usage *topology.Usage, nodeID string, grant *topology.Grant) error {
	if err := usage.Add(grant); err != nil {
		return problem.New(problem.Conflict, "node "+nodeID, "%w", err).WithRemedy("plan again with newer state")
	}
	return nil
}

// hold takes an allocation's grant and charges it to the namespace's quota.
func (g *grants) hold(alloc *berthv1.Alloc) error {
	usage, err := g.usage(alloc.GetNodeId())
	if err != nil {
		return err
	}
	if err := scheduler.GrantInto(&g.scratch, alloc.GetAssignment()); err != nil {
		return problem.New(problem.Invalid, "assignment", "%w", err)
	}
	var use scheduler.Use
	if g.quotas.Counts(alloc.GetNamespace()) {
		use = scheduler.UseOf(alloc.GetAssignment())
	}
	if err := g.checkQuota(alloc.GetNamespace(), &use); err != nil {
		return err
	}
	if err := g.take(usage, alloc.GetNodeId(), &g.scratch); err != nil {
		return err
	}
	g.quotas.HoldUse(alloc.GetNamespace(), alloc.GetNodeId(), &use)
	return nil
}

// undoHold undoes hold.
func (g *grants) undoHold(alloc *berthv1.Alloc) {
	g.free(alloc.GetNamespace(), alloc.GetNodeId(), alloc.GetAssignment())
}

// release frees an allocation's grant.
func (g *grants) release(alloc *state.AllocRow) {
	g.free(alloc.Namespace(), alloc.NodeID(), alloc.Assignment())
}

func (g *grants) free(namespace, nodeID string, a *berthv1.Assignment) {
	usage := g.nodes[nodeID]
	if usage == nil {
		return // already freed with its node
	}
	if scheduler.GrantInto(&g.scratch, a) == nil {
		usage.Remove(&g.scratch)
		g.quotas.Release(namespace, nodeID, a)
	}
}
