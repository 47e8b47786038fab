package volumes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// poolEntry is the state of one place.
type poolEntry struct {
	place volumerules.Place
	*berthv1.PoolUsage
}

// Pools returns the state of one pool, or of all if name is empty, after asking nodes for their usage.
func (m *Manager) Pools(ctx context.Context, name string) (all []*berthv1.PoolUsage) {
	var places []volumerules.Place
	for _, e := range m.survey(m.cfg.Store.View(), name) {
		places = append(places, e.place)
	}
	m.probe(ctx, places)
	for _, e := range m.survey(m.cfg.Store.View(), name) {
		all = append(all, e.PoolUsage)
	}
	return all
}

// OpenPools is like Pools for a tenant. It returns only the names, types and numbers of nodes of the pools that
// are open to a namespace which mayRead accepts.
func (m *Manager) OpenPools(name string, mayRead func(namespace string) bool) (all []*berthv1.PoolUsage) {
	view := m.cfg.Store.View()
	for _, e := range m.survey(view, name) {
		allowed := volumerules.PoolNamed(view, e.GetName()).Spec.GetNamespaces()
		if len(allowed) > 0 && !slices.ContainsFunc(allowed, mayRead) {
			continue
		}
		if len(all) == 0 || all[len(all)-1].GetName() != e.GetName() {
			all = append(all, &berthv1.PoolUsage{Name: e.GetName(), Type: e.GetType(), Default: e.GetDefault()})
		}
		all[len(all)-1].Nodes += e.GetNodes()
	}
	return all
}

// survey returns the state of one pool, or of all if name is empty, with the last known usage.
func (m *Manager) survey(view *state.View, name string) (all []poolEntry) {
	names := map[string]bool{volumerules.LocalPool: true}
	for r := range view.Resources(storagekind.StoragePool.Name, "") {
		names[r.GetName()] = true
	}
	nodes := slices.DeleteFunc(slices.Collect(view.Nodes("")), (*berthv1.Node).IsMachine)
	slices.SortStableFunc(nodes, func(a, b *berthv1.Node) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for _, n := range nodes {
		for _, p := range n.GetStoragePools() {
			names[p.GetName()] = true
		}
	}
	for _, candidate := range slices.Sorted(maps.Keys(names)) {
		if name != "" && candidate != name {
			continue
		}
		all = append(all, m.surveyPool(view, volumerules.PoolNamed(view, candidate), nodes)...)
	}
	return all
}

// surveyPool returns the state of a pool according to some nodes.
func (m *Manager) surveyPool(view *state.View, pool volumerules.Pool, nodes []*berthv1.Node) []poolEntry {
	all := entriesOf(pool, nodes)
	for _, e := range all {
		e.CapacityMib, e.ProvisionedMib = pool.Capacity(view, e.place.NodeID), view.ProvisionedMiB(pool.Name, e.place.NodeID)
		if e.Default = pool.Spec.GetDefault(); pool.Name == volumerules.LocalPool {
			e.ProvisionedMib += volumerules.RetainedOn(view.Node(e.place.NodeID))
		}
		if p := m.usage.pool(e.place); p != nil {
			e.UsedMib, e.UnknownIds, e.Problem = p.usedMiB, p.unknown, cmp.Or(e.GetProblem(), p.problem)
		}
	}
	return all
}

// surveyForStatus is like survey, but stops at the first node that can use a shared pool.
func (m *Manager) surveyForStatus(view *state.View, pool volumerules.Pool) []poolEntry {
	if !pool.Local() {
		for n := range view.NodesWithStoragePool(pool.Name) {
			if all := m.surveyPool(view, pool, []*berthv1.Node{n}); all[0].GetNodes() > 0 {
				return all
			}
		}
	}
	return m.survey(view, pool.Name)
}

// entriesOf returns a pool's places with their health.
func entriesOf(pool volumerules.Pool, nodes []*berthv1.Node) (all []poolEntry) {
	add := func(n *berthv1.Node) {
		all = append(all, poolEntry{volumerules.Place{Pool: pool.Name, NodeID: n.GetId()},
			&berthv1.PoolUsage{Name: pool.Name, Type: typeOf(pool), NodeName: n.GetName(), OvercommitPercent: pool.Overcommit()}})
	}
	if !pool.Local() {
		add(nil)
	}
	for _, n := range nodes {
		if failed, _ := scheduler.FailedConstraint(n, pool.Spec.GetConstraints()); failed != "" {
			continue
		}
		if pool.Local() {
			add(n)
		}
		switch e, reported := all[len(all)-1], volumerules.NodePool(n, pool.Name).GetProblem(); {
		case pool.Serves(n):
			if e.Nodes++; e.GetWarning() == "" && volumerules.NodePool(n, pool.Name).GetWarning() != "" {
				e.Warning = n.GetName() + ": " + volumerules.NodePool(n, pool.Name).GetWarning()
			}
		case pool.Local() && n.GetStatus() != berthv1.Node_ready:
			e.Problem = "the node is " + n.GetStatus().String()
		case pool.Local():
			e.Problem = cmp.Or(reported, scheduler.PoolRefuses(n, pool.Name))
		case reported != "" && !n.Silent():
			e.Problem = cmp.Or(e.GetProblem(), n.GetName()+": "+reported)
		}
	}
	return all
}

func typeOf(pool volumerules.Pool) string {
	if pool.Local() {
		return "local"
	}
	if pool.Spec != nil {
		return storagekind.PoolType(pool.Spec)
	}
	return "filesystem"
}

// poolStatus sends a pool to all nodes, and reports whether any can use it. The usage is rounded down
// to a percent of the capacity, so that it rarely causes a write.
func (m *Manager) poolStatus(_ context.Context, r *berthv1.Resource, spec *berthv1.StoragePool, status *berthv1.ResourceStatus) (time.Duration, error) {
	view := m.cfg.Store.View()
	total, nodes, reason := &berthv1.StoragePoolStatus{}, uint32(0), ""
	for _, e := range m.surveyForStatus(view, volumerules.Pool{Name: r.GetName(), Spec: spec}) {
		total.CapacityMib, total.UsedMib, total.ProvisionedMib = total.GetCapacityMib()+e.GetCapacityMib(), total.GetUsedMib()+e.GetUsedMib(), total.GetProvisionedMib()+e.GetProvisionedMib()
		if nodes += e.GetNodes(); reason == "" && e.GetProblem() != "" {
			reason = fmt.Sprintf("%.600s", e.GetProblem())
		}
	}
	total.UsedMib -= total.GetUsedMib() % max(total.GetCapacityMib()/100, 1)
	if spec.GetLvm() != nil {
		total.HostIds = assignHostIDs(view, volumerules.Pool{Name: r.GetName(), Spec: spec}, storagekind.PoolStatus(r).GetHostIds())
	}
	status.NodeIds, status.Details = []string{berthv1.EveryNode}, resource.Encode(total)
	if _, err := m.credentials(view, spec.GetCredentials(), "the pool"); err != nil {
		status.Ready, status.Reason = false, reasonOf(err)
		return writerPoll, nil
	}
	if nodes == 0 {
		status.Ready, status.Reason = false, cmp.Or(reason, "no node has reported on the pool yet")
	}
	return usageInterval, nil
}

// Unavailable returns why no node can use a volume, or "".
func Unavailable(view *state.View, v *berthv1.Volume) string {
	if _, err := nodeIn(view, volumerules.PlaceOf(v), "", anyNode); err != nil {
		return problem.From(err).Reason
	}
	return ""
}
