package scheduler

import (
	"errors"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/topology"
)

// Misfit is the error for a caller-chosen grant that an instance cannot use.
type Misfit struct {
	Why Why
	// Err is a *problem.Error. For Held, its chain may contain a *topology.Shortfall.
	Err error
}

// Error implements error.
func (m *Misfit) Error() string { return m.Err.Error() }

// Unwrap returns Err.
func (m *Misfit) Unwrap() error { return m.Err }

// Why is the kind of a Misfit.
type Why uint8

// The kinds of Misfit:
//
//   - NodeGone: the node is unknown, down or ineligible.
//   - NotAllowed: the node fails the group's checks.
//   - WrongGrant: the grant does not match the group.
//   - Held: part of the grant is in use.
//   - OverQuota: the namespace's quota would be exceeded.
const (
	NodeGone Why = iota
	NotAllowed
	WrongGrant
	Held
	OverQuota
)

func misfit(why Why, field, format string, args ...any) *Misfit {
	kind := problem.Conflict
	switch why {
	case WrongGrant:
		kind = problem.Invalid
	case OverQuota:
		kind = problem.Exhausted
	}
	return &Misfit{Why: why, Err: problem.New(kind, field, format, args...)}
}

// misfitOf classifies an error of package fit.
func misfitOf(err error) *Misfit {
	var p *problem.Error
	if errors.As(err, &p) && p.Kind == problem.Conflict {
		return &Misfit{Why: Held, Err: err}
	}
	return &Misfit{Why: WrongGrant, Err: err}
}

// CheckNode returns a *Misfit if the group may not use a node regardless of its free capacity.
func (f *Fleet) CheckNode(g *Group, nodeID string) error {
	slot, ok := f.slots[nodeID]
	if !ok {
		return misfit(NodeGone, "node_id", "node %q not found", nodeID)
	}
	n := f.nodes[slot].node
	var m *Misfit
	g.checks.failures(n, f.reserved[nodeID], func(name, detail string) bool {
		why := NotAllowed
		if name == "status" || name == "eligibility" {
			why = NodeGone
		}
		m = misfit(why, "node_id", "%s: %s", n.GetName(), detail)
		return false
	})
	if m == nil {
		m = f.checkInstanceConstraints(g, slot)
	}
	if m != nil {
		return m
	}
	return nil
}

// checkInstanceConstraints checks the constraints between instances: distinct hosts and limits.
func (f *Fleet) checkInstanceConstraints(g *Group, slot int32) (m *Misfit) {
	n := f.nodes[slot].node
	f.eachInstance(g, g.distinctHosts, func(other, _ int32) {
		if other == slot {
			m = misfit(NotAllowed, "node_id", "%s already has an instance, which distinct_hosts forbids", n.GetName())
		}
	})
	for i := range g.limits {
		l := &g.limits[i]
		value, has := constraint.NodeAttribute(n, l.attribute)
		count, all := int32(0), int32(0)
		for key := range l.keys(g) {
			if f.groups[key].empty() {
				continue
			}
			for other, instances := range f.groups[key].byNode.All() {
				if v, has := constraint.NodeAttribute(f.nodes[other].node, l.attribute); has && v == value {
					count += instances
				}
				all += instances
			}
		}
		if check, detail := l.failure(); !has || l.full(count, all) {
			return misfit(NotAllowed, "node_id", "%s fails %s: %s", n.GetName(), check, detail)
		}
	}
	return m
}

// PlaceExact places one instance with a grant that the caller chose, and adds it to the fleet.
// Undo reverts the placement. PlaceExact enforces the same rules as Place: constraints, resources,
// topology, quota and free capacity. The error is a *Misfit. The placement has a copy of the
// assignment, with the ports' targets and addresses set.
func (f *Fleet) PlaceExact(g *Group, nodeID string, a *berthv1.Assignment) (Placement, error) {
	if err := f.CheckNode(g, nodeID); err != nil {
		return Placement{}, err
	}
	n := &f.nodes[f.slots[nodeID]]
	a, err := g.req.Verify(n.usage.Machine(), n.node, a)
	if err != nil {
		return Placement{}, misfitOf(err)
	}
	grant, err := GrantOf(a)
	if err != nil {
		return Placement{}, misfit(WrongGrant, "assignment", "%w", err)
	}
	use := UseOf(a)
	if over := f.quotas.OverUse(g.Key.Namespace, &use); over != "" {
		return Placement{}, misfit(OverQuota, "quota", "%s", over)
	}
	if err := n.usage.Add(&grant); err != nil {
		why := Held
		if s, ok := err.(*topology.Shortfall); ok && s.Wanted == 0 { //nolint:errorlint // Add does not wrap it
			why = WrongGrant // the resource does not exist
		}
		return Placement{}, misfit(why, "assignment", "%s: %w", n.node.GetName(), err)
	}
	n.usage.Remove(&grant) // Add was only a test; ChangeAlloc does the accounting
	f.ChangeAlloc(nil, &berthv1.Alloc{Namespace: g.Key.Namespace, Job: g.Key.Job, Group: g.Key.Group, NodeId: nodeID, Assignment: a})
	return Placement{NodeID: nodeID, NodeName: n.node.GetName(), Assignment: a}, nil
}
