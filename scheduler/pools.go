package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/internal/index"
)

// poolLevel is the feature level from which agents have storage pools. Such old agents are refused now, but
// the FSM replays old logs through these checks.
const poolLevel = 3

// sharedLevel is the feature level from which agents have shared volumes.
const sharedLevel = 4

// BoundVolume is a claim on a volume in a storage pool. Such a volume can be claimed from several
// nodes, so the caller resolves its other claims into the nodes that the instance may use.
type BoundVolume struct {
	Grant *berthv1.VolumeGrant
	// NodeID is the only node that can use the volume, or "". NodeName names that node.
	NodeID, NodeName string
	// Refusals maps the IDs of nodes that cannot take the volume to the reasons.
	Refusals map[string]string
	// Blocked is why no node can use the volume now, or "". Remedy is what to do about it.
	Blocked, Remedy string
	// Uncontested is set if no node that the instance may use has a conflicting claim. The search then
	// shares its index entry with the instances that differ only in their volumes.
	Uncontested bool
}

// WithVolumes returns a copy of the group for one instance. bound has an element for each of the
// group's volumes, which is nil unless the volume is in a pool.
func (g *Group) WithVolumes(bound []*BoundVolume) *Group {
	c, grants := *g, slices.Clone(g.req.Volumes)
	c.checks.volumes, c.checks.bound = nil, nil
	for i, b := range bound {
		if b == nil {
			c.checks.volumes = append(c.checks.volumes, grants[i])
		} else {
			c.checks.bound, grants[i] = append(c.checks.bound, b), b.Grant
		}
	}
	c.checks.computeKey()
	c.compileDomains() // a partition holds only the nodes that pass the checks
	c.req = g.req.WithVolumes(grants)
	if !slices.ContainsFunc(bound, func(b *BoundVolume) bool { return b == nil || !b.Uncontested }) {
		c.req.VolumeKey = ""
	}
	c.shape = index.ShapeOf(c.req) // the index remembers by shape which nodes refused a claim
	return &c
}

// key covers which nodes can use the volume. It omits the name, so that the volumes of a pool share a view.
func (b *BoundVolume) key() string {
	return fmt.Sprintf(" %q%q%t", []string{b.Grant.GetPool(), b.NodeID, b.Blocked}, b.Refusals, b.Grant.GetShared())
}

func (b *BoundVolume) refuses(n *berthv1.Node) string {
	if b.Blocked != "" {
		return b.Blocked
	}
	if b.NodeID != "" && b.NodeID != n.GetId() {
		return b.Grant.Describe() + " is on node " + b.NodeName
	}
	return cmp.Or(GrantRefuses(n, b.Grant), b.Refusals[n.GetId()])
}

// GrantRefuses returns the reason why a node cannot use a volume in a pool, or "" if it can.
func GrantRefuses(n *berthv1.Node, grant *berthv1.VolumeGrant) string {
	reason := PoolRefuses(n, grant.GetPool())
	if reason == "" && grant.GetShared() && n.AgentFeatureLevel() < sharedLevel {
		return "agent must be upgraded to support shared volumes"
	}
	return reason
}

// PoolRefuses returns the reason why a node cannot use a storage pool, or "" if it can.
func PoolRefuses(n *berthv1.Node, pool string) string {
	i := slices.IndexFunc(n.GetStoragePools(), func(p *berthv1.NodePool) bool { return p.GetName() == pool })
	switch {
	case n.IsMachine():
		return "a bare-metal machine has no storage pools"
	case n.AgentFeatureLevel() < poolLevel:
		return "agent must be upgraded to support storage pools"
	case i >= 0 && n.GetStoragePools()[i].GetProblem() != "":
		return fmt.Sprintf("storage pool %s is unavailable: %.200s", pool, n.GetStoragePools()[i].GetProblem())
	case i < 0 && pool != berthv1.LocalStorage:
		return "storage pool " + pool + " is not on the node"
	}
	return ""
}

// FailedConstraint returns the first constraint on attributes that a node fails, or "". It returns
// an error if a constraint is invalid.
func FailedConstraint(n *berthv1.Node, constraints []*berthv1.Constraint) (failed string, err error) {
	for _, c := range constraints {
		check, err := constraint.Compile(c.GetAttribute(), c.GetOperator(), c.GetValue())
		if err != nil {
			return "", err
		}
		if value, has := constraint.NodeAttribute(n, check.Attribute); failed == "" && !check.Match(value, has) {
			failed = check.Text
		}
	}
	return failed, nil
}

// poolRemedies returns a remedy for each volume in a pool that no ready, eligible node can use.
func (r *nodeFinder) poolRemedies() (remedies []string) {
	for _, b := range r.g.checks.bound {
		if !slices.ContainsFunc(r.f.nodes, func(n fleetNode) bool {
			return n.node != nil && n.node.GetStatus() == berthv1.Node_ready && n.node.GetEligibility() == berthv1.Node_eligible && b.refuses(n.node) == ""
		}) {
			remedies = append(remedies, b.remedy())
		}
	}
	return remedies
}

func (b *BoundVolume) remedy() string {
	return cmp.Or(b.Remedy, "no node can use "+b.Grant.Describe()+" in storage pool "+b.Grant.GetPool()+": see berth volume pools")
}

// blockedVolume returns a volume that rules out every node, or nil. Many instances wait for one after an
// outage, so they must not cost a visit to each node.
func (s *staticChecks) blockedVolume() *BoundVolume {
	for _, b := range s.bound {
		if b.Blocked != "" {
			return b
		}
	}
	return nil
}
