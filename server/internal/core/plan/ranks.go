package plan

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// compileGroup compiles a group for placement, with the rendezvous port if ranked is set. An
// external scheduler writes its own grants, so its jobs get only the ports that they declare.
func compileGroup(view *state.View, spec *berthv1.Job, group *berthv1.Group, ranked bool) (*scheduler.Group, error) {
	if ranked && !IsExternal(spec) {
		group = spec.WithRendezvousPort(group)
	}
	return scheduler.CompileWith(spec, group, scheduler.Options{Physical: physicalNetworks(view, spec.GetNamespace(), group), VMCPURatio: vmCPURatio(view, spec, group)})
}

// sortByTopology orders a gang's placements by group, zone, rack and node. Indexes are assigned in
// this order, so members with adjacent ranks are as close as the placement allows.
func sortByTopology(placements []scheduler.Placement, nodes map[string]*berthv1.Node) {
	slices.SortStableFunc(placements, func(a, b scheduler.Placement) int {
		x, y := nodes[a.NodeID], nodes[b.NodeID]
		return cmp.Or(cmp.Compare(a.Ask, b.Ask), cmp.Compare(location(x, "zone"), location(y, "zone")),
			cmp.Compare(location(x, "rack"), location(y, "rack")), cmp.Compare(x.GetName(), y.GetName()), cmp.Compare(a.NodeID, b.NodeID))
	})
}

// location returns a node's attribute node.LEVEL, or else its meta.LEVEL.
func location(n *berthv1.Node, level string) string {
	return cmp.Or(n.GetAttributes()["node."+level], n.GetMeta()[level])
}
