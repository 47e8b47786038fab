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
	nodes, removed := s.indexNodes(), map[uint64]bool{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.q.GetRemoveNodes()))) {
		found, err := nodes.find("remove_nodes", name)
		if err != nil {
			return nil, err
		}
		each(found, func(n *berthv1.Node) { removed[recorder.HashNode(n.GetId())] = true })
	}
	next := &scenario{period: s.period, batches: slices.Clone(s.batches), changes: slices.Clone(s.changes), outages: s.outages, otherNodes: changesNodes}
	for i, original := range s.changes {
		if original.Put == nil {
			continue
		}
		put := recorder.ShallowCopy(original.Put)
		put.Nodes = slices.DeleteFunc(slices.Clone(put.GetNodes()), func(n *berthv1.Node) bool { return removed[recorder.HashNode(n.GetId())] })
		put.Namespaces, next.changes[i].Put = nil, put
		each(original.Put.GetNamespaces(), func(ns *berthv1.Namespace) { put.Namespaces = append(put.Namespaces, c.changedProject(ns)) })
	}
	for i, b := range next.batches {
		if removed[b.node] && perNode(b.spec) {
			next.batches[i] = &batch{batchKey: b.batchKey} // other batches refer to indexes
		}
	}
	if err := c.addNodes(s, next, nodes); err != nil {
		return nil, err
	}
	if changesNodes {
		next.recomputeDefaultQuotas()
	}
	return next, nil
}

// changedProject returns a copy of a project with the change.
func (c *change) changedProject(original *berthv1.Namespace) *berthv1.Namespace {
	ns := recorder.ShallowCopy(original)
	p := c.projects[project{ns.GetName(), ns.GetId()}]
	if p != nil && p.Weight != nil {
		ns.Weight = p.GetWeight()
	}
	if p.GetQuota() != nil {
		if ns.Quota = p.GetQuota(); proto.Size(ns.GetQuota()) == 0 {
			ns.Quota = nil
		}
	}
	return ns
}

// addNodes adds copies of nodes of s to next, for the whole period. Each runs the system jobs of its original.
func (c *change) addNodes(s, next *scenario, nodes nodeIndex) error {
	first, added, systemJobs := next.changes[0].Put, 0, map[uint64][]*batch{}
	for _, b := range s.batches {
		if perNode(b.spec) {
			systemJobs[b.node] = append(systemJobs[b.node], b)
		}
	}
	for _, add := range c.q.GetAddNodes() {
		found, err := nodes.find("like", add.GetLike())
		if err != nil {
			return err
		}
		like := found[len(found)-1]
		system := systemJobs[recorder.HashNode(like.GetId())]
		if len(next.batches)+len(system)*int(add.GetCount()) > maxJobs {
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
	for i, in := range c.instances {
		if len(in.Recorded) > 0 {
			c.instances[i].Recorded = []simulator.Recorded{{Time: in.Recorded[0].Time, Sites: []simulator.Site{{NodeID: nodeID}}}}
		}
	}
	return &c
}

// nodeIndex has the versions of the nodes with each name or ID, oldest first.
type nodeIndex map[string][]*berthv1.Node

func (s *scenario) indexNodes() nodeIndex {
	index := nodeIndex{}
	for n := range s.nodes {
		index[n.GetName()] = append(index[n.GetName()], n)
		index[n.GetId()] = append(index[n.GetId()], n)
	}
	return index
}

func (index nodeIndex) find(field, name string) ([]*berthv1.Node, error) {
	if len(index[name]) == 0 {
		return nil, problem.New(problem.NotFound, field, "the cluster had no node %.80q in the period", name).WithRemedy("list the nodes with berth node status")
	}
	return index[name], nil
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
