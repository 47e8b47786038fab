package api

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

func (s nodeService) GetTopology(ctx context.Context, q *berthv1.GetTopologyRequest) (*berthv1.Topology, error) {
	view, selected, allowed := s.a.store.View(), rpc.NamespaceOf(q), rpc.PermissionsOf(ctx)
	shown := func(namespace string) bool {
		return (selected == rpc.AnyNamespace || namespace == selected) && allowed.Allows(acl.Read, namespace)
	}
	visible, topology := visiblePools(ctx, view, shown), &berthv1.Topology{}
	for n := range view.Nodes("") {
		pool := cmp.Or(n.GetPool(), "default")
		if q.GetNodePool() != "" && pool != q.GetNodePool() || !visible(pool) || runsAgent(view, n) {
			continue
		}
		t := &berthv1.TopologyNode{Id: n.GetId(), Name: n.GetName(), Pool: pool, Place: n.Place(), Available: acceptsWork(n)}
		addNodeUse(t, view, n, shown)
		topology.Nodes = append(topology.Nodes, t)
	}
	slices.SortStableFunc(topology.Nodes, func(a, b *berthv1.TopologyNode) int {
		return cmp.Or(place.Compare(a.GetPlace(), b.GetPlace()), place.CompareNames(a.GetName(), b.GetName()))
	})
	return topology, nil
}

// visiblePools returns a function that reports whether the caller may see a node pool. Without cluster-read, one of
// the shown namespaces must be allowed to use the pool.
func visiblePools(ctx context.Context, view *state.View, shown func(namespace string) bool) func(pool string) bool {
	if rpc.PermissionsOf(ctx).Missing(acl.ClusterRead) == 0 {
		return func(string) bool { return true }
	}
	namespaces := []string{fsm.DefaultNamespace} // it exists without a record
	for ns := range view.Namespaces() {
		namespaces = append(namespaces, ns.GetName())
	}
	var limits []*berthv1.Limits
	for _, namespace := range namespaces {
		if shown(namespace) {
			limits = append(limits, rpc.LimitsOf(ctx, view, namespace))
		}
	}
	return func(pool string) bool {
		return slices.ContainsFunc(limits, func(l *berthv1.Limits) bool { return securitykind.AllowsPool(l, pool) })
	}
}

// runsAgent reports whether n is a machine whose agent has a node of its own, with the same GPUs.
func runsAgent(view *state.View, n *berthv1.Node) bool {
	return n.IsMachine() && slices.ContainsFunc(slices.Collect(view.NodesByName(n.GetName())), func(o *berthv1.Node) bool {
		return !o.IsMachine() && o.GetStatus() != berthv1.Node_down
	})
}

// acceptsWork reports whether a node is ready and eligible, and has no fault that keeps work off.
func acceptsWork(n *berthv1.Node) bool {
	faulty := slices.ContainsFunc(n.GetTaints(), func(t *berthv1.Taint) bool {
		return t.GetEffect() == berthv1.Taint_keep_off && (strings.HasPrefix(t.GetKey(), berthv1.TaintConditionPrefix) || t.GetKey() == berthv1.TaintDiskPressure)
	})
	return n.GetStatus() == berthv1.Node_ready && n.GetEligibility() == berthv1.Node_eligible && !faulty
}

// addNodeUse sets the GPUs of t, and its jobs of the shown namespaces.
func addNodeUse(t *berthv1.TopologyNode, view *state.View, n *berthv1.Node, shown func(namespace string) bool) {
	t.Idle = true
	wholeNode, granted := false, map[string]bool{}
	for row := range view.AllocRowsByNode(n.GetId()) {
		if !row.HoldsGrant() {
			continue
		}
		assignment := row.Assignment()
		t.Idle, wholeNode = false, wholeNode || assignment.GetWholeNode()
		for _, task := range assignment.GetTasks() {
			for _, d := range task.GetDevices() {
				granted[d.GetId()] = true
			}
		}
		if shown(row.Namespace()) {
			t.Jobs = append(t.Jobs, row.Namespace()+"/"+row.Job())
		}
	}
	slices.Sort(t.Jobs)
	t.Jobs = slices.Compact(t.Jobs)
	for _, d := range n.GetHardware().GetDevices() {
		if d.GetKind() != "gpu" {
			continue
		}
		t.Gpus, t.GpuModel = t.GetGpus()+1, cmp.Or(t.GetGpuModel(), d.GetModel())
		if d.GetHealthy() && !wholeNode && !granted[d.GetId()] {
			t.FreeGpus++
		}
	}
}
