package replay

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/recorder"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

const (
	maxAddedNodes = 10_000
	maxWeight     = 10_000
)

// change is what a request changes.
type change struct {
	q        *berthv1.ReplayHistoryRequest
	projects map[project]*berthv1.ReplayHistoryRequest_ProjectChange
}

// newChange validates what does not depend on the history. A project's name means the current project.
func newChange(q *berthv1.ReplayHistoryRequest, view *state.View) (*change, error) {
	c, added := &change{q, map[project]*berthv1.ReplayHistoryRequest_ProjectChange{}}, uint64(0)
	for _, add := range q.GetAddNodes() {
		if added += uint64(add.GetCount()); add.GetCount() == 0 || added > maxAddedNodes {
			return nil, problem.New(problem.Invalid, "add_nodes", "the number of added nodes must be between 1 and %d", maxAddedNodes)
		}
	}
	for _, p := range q.GetProjects() {
		ns, err := rpc.FindNamespace(view, p.GetNamespace())
		if err != nil {
			return nil, err
		}
		key := project{ns.GetName(), ns.GetId()}
		switch {
		case c.projects[key] != nil:
			return nil, problem.New(problem.Invalid, "projects", "project %q is listed twice", key.name)
		case p.Weight != nil && (p.GetWeight() == 0 || p.GetWeight() > maxWeight):
			return nil, problem.New(problem.Invalid, "weight", "the weight of project %q must be between 1 and %d", key.name, maxWeight)
		}
		c.projects[key] = p
	}
	return c, nil
}

// apply returns a copy of a scenario with the change, or nil if there is none.
func (c *change) apply(s *scenario) (*scenario, error) {
	changesNodes := len(c.q.GetAddNodes())+len(c.q.GetRemoveNodes()) > 0
	if !changesNodes && len(c.projects) == 0 {
		return nil, nil
	}
	removed := map[uint64]bool{}
	for _, name := range c.q.GetRemoveNodes() {
		found, err := s.findNodes("remove_nodes", name)
		if err != nil {
			return nil, err
		}
		each(found, func(n *berthv1.Node) { removed[recorder.HashNode(n.GetId())] = true })
	}
	next := &scenario{period: s.period, batches: slices.Clone(s.batches)}
	for _, original := range s.changes {
		put := proto.CloneOf(original.Put)
		if put != nil {
			put.Nodes = slices.DeleteFunc(put.Nodes, func(n *berthv1.Node) bool { return removed[recorder.HashNode(n.GetId())] })
			each(put.GetNamespaces(), c.applyToProject)
		}
		next.changes = append(next.changes, simulator.Change{Time: original.Time, Put: put, Deleted: original.Deleted})
	}
	for i, b := range next.batches {
		if removed[b.node] && perNode(b.spec) {
			next.batches[i] = &batch{batchKey: b.batchKey} // other batches refer to indexes
		}
	}
	if err := c.addNodes(s, next); err != nil {
		return nil, err
	}
	if changesNodes {
		next.recomputeDefaultQuotas()
	}
	return next, nil
}

func (c *change) applyToProject(ns *berthv1.Namespace) {
	p := c.projects[project{ns.GetName(), ns.GetId()}]
	if p != nil && p.Weight != nil {
		ns.Weight = p.GetWeight()
	}
	if p.GetQuota() != nil {
		if ns.Quota = p.GetQuota(); proto.Size(ns.GetQuota()) == 0 {
			ns.Quota = nil
		}
	}
}

// addNodes adds copies of nodes of s to next, for the whole period. Each runs the system jobs of its original.
func (c *change) addNodes(s, next *scenario) error {
	first, added := next.changes[0].Put, 0
	for _, add := range c.q.GetAddNodes() {
		found, err := s.findNodes("like", add.GetLike())
		if err != nil {
			return err
		}
		like := found[len(found)-1]
		hash := recorder.HashNode(like.GetId())
		system := slices.DeleteFunc(slices.Clone(s.batches), func(b *batch) bool { return b.node != hash || !perNode(b.spec) })
		if len(next.batches)+len(system)*int(add.GetCount()) > maxInstances {
			return errTooLarge()
		}
		for range add.GetCount() {
			added++
			n := inService(like)
			n.Id, n.Name = fmt.Sprintf("new-%06d", added), fmt.Sprintf("%s-new%d", like.GetName(), added)
			first.Nodes = append(first.Nodes, n)
			each(system, func(b *batch) { next.batches = append(next.batches, b.copyTo(n.GetId())) })
		}
	}
	return nil
}

// copyTo returns a copy of a system job's batch for another node.
func (b *batch) copyTo(nodeID string) *batch {
	c := *b
	c.node, c.instances = recorder.HashNode(nodeID), slices.Clone(b.instances)
	for i := range c.instances {
		if len(c.instances[i].Sites) > 0 {
			c.instances[i].Sites = []simulator.Site{{NodeID: nodeID}}
		}
	}
	return &c
}

// findNodes returns the versions of the nodes with a name or an ID, oldest first.
func (s *scenario) findNodes(field, name string) (found []*berthv1.Node, _ error) {
	for n := range s.nodes {
		if n.GetName() == name || n.GetId() == name {
			found = append(found, n)
		}
	}
	if len(found) == 0 {
		return nil, problem.New(problem.NotFound, field, "the cluster had no node %.80q in the period", name).WithRemedy("list the nodes with berth node status")
	}
	return found, nil
}

// recomputeDefaultQuotas derives the projects' default quotas from the changed nodes, as the servers would have.
func (s *scenario) recomputeDefaultQuotas() {
	store := newSettingsStore()
	var shareOf func(namespace string) *berthv1.Quota // nil while it is outdated
	for _, c := range s.changes {
		update(store, c.Put, c.Deleted)
		if len(c.Put.GetNodes())+len(c.Deleted.GetNodes())+len(c.Put.GetResources())+len(c.Deleted.GetResources()) > 0 {
			shareOf = nil
		}
		for _, ns := range c.Put.GetNamespaces() {
			if ns.GetDefaultQuota() == nil {
				continue
			}
			if shareOf == nil {
				shareOf = projectpolicy.Shares(store.View())
			}
			if q := shareOf(ns.GetName()); q != nil {
				q.SharePercent, ns.DefaultQuota = ns.GetDefaultQuota().GetSharePercent(), q
			}
		}
	}
}

// warnings returns what keeps the change from having an effect on a scenario.
func (c *change) warnings(s *scenario) []string {
	weighs := slices.ContainsFunc(c.q.GetProjects(), func(p *berthv1.ReplayHistoryRequest_ProjectChange) bool { return p.Weight != nil })
	if weighs && !slices.ContainsFunc(s.changes, func(c simulator.Change) bool { return c.Put.GetScheduler().GetFairShare() }) {
		return []string{"Fair share was off in the period, so weights have no effect."}
	}
	return nil
}
