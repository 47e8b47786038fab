package fsm

import (
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// allocSource is the part of a view or transaction that heldIn reads.
type allocSource interface {
	Jobs(namespace, start string) iter.Seq[*berthv1.Job]
	AllocRowsByJob(namespace, job string) iter.Seq[*state.AllocRow]
}

// heldIn yields the grants of a namespace's allocations, by node.
func (g *grants) heldIn(view allocSource, namespace string) iter.Seq2[string, *berthv1.Assignment] {
	return func(yield func(string, *berthv1.Assignment) bool) {
		for job := range view.Jobs(namespace, "") {
			for a := range view.AllocRowsByJob(namespace, job.GetName()) {
				if a.HoldsGrant() && g.nodes[a.NodeID()] != nil && !yield(a.NodeID(), a.Assignment()) {
					return
				}
			}
		}
	}
}

// followStatus applies a node's status to the quotas.
func (g *grants) followStatus(node *berthv1.Node, level uint32) {
	g.quotas.SetExempt(node.GetId(), !node.ChargesQuota(level))
}

// checkQuota returns an error if the additional resources in use would exceed a namespace's quota.
func (g *grants) checkQuota(namespace string, use *scheduler.Use) error {
	if over := g.quotas.OverUse(namespace, use); over != "" {
		return problem.New(problem.Exhausted, "quota", "%s", over)
	}
	return nil
}

// AuditQuotas recomputes the usage of every namespace with a quota from the allocations, and
// returns an error for each mismatch.
func (f *FSM) AuditQuotas() []error {
	view := f.store.View()
	var errs []error
	for ns := range view.Namespaces() {
		if ns.EffectiveQuota() == nil {
			continue
		}
		var used scheduler.Use
		for node, a := range f.grants.heldIn(view, ns.GetName()) {
			if view.Node(node).ChargesQuota(view.FeatureLevel()) {
				used.Add(scheduler.UseOf(a))
			}
		}
		if counted := f.grants.quotas.Used(ns.GetName()); !proto.Equal(counted, used.Quota()) {
			errs = append(errs, fmt.Errorf("revision %d: namespace %s: %v is counted, %v is held", view.Revision(), ns.GetName(), counted, used.Quota()))
		}
	}
	return errs
}
