// Package conditions maintains the part of node conditions that no agent can know: the alarms of
// BMCs, and whether a condition is widespread. It also exports conditions as metrics and groups
// kernel crashes. The leader runs its controller.
package conditions

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// interval is the minimum time between two passes over the nodes that have conditions.
	interval         = time.Second
	maxNodesPerEntry = 1000
)

// Controller returns the controller that keeps Node.ServerConditions up to date.
func Controller(l controllers.Leader) *controller.Controller[struct{}] {
	var last time.Time
	return &controller.Controller[struct{}]{
		Name: "node-conditions", Log: l.Log,
		Sources: []controller.Source[struct{}]{controllers.OnChange(l.Store, state.TableNodes), controllers.OnChange(l.Store, state.TableMachines)},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			if wait := time.Until(last.Add(interval)); wait > 0 {
				return wait, nil
			}
			last = time.Now()
			for _, change := range outdated(l.Store.View()) {
				err := controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
					e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: change}
				})
				if err != nil {
					return 0, err
				}
			}
			return 0, nil
		},
	}
}

// peers identifies nodes that can take each other's work, and one of their conditions.
type peers struct {
	pool      string
	machines  bool
	condition string
}

// affectedNodes returns the nodes that have a condition or an alarm, sorted by ID, and their alarms.
func affectedNodes(view *state.View) (nodes []*berthv1.Node, alarms map[*berthv1.Node]*berthv1.NodeCondition) {
	alarms = map[*berthv1.Node]*berthv1.NodeCondition{}
	for m := range view.MachinesWithAlarm() {
		for host := range view.NodesByName(cmp.Or(m.GetSpec().GetHostNode(), m.GetInstallation().GetNodeName())) {
			alarms[host] = cmp.Or(view.Machine(host.GetId()).GetAlarm(), m.GetAlarm())
		}
		if n := view.Node(m.GetId()); n != nil {
			alarms[n] = m.GetAlarm()
		}
	}
	nodes = slices.AppendSeq(slices.Collect(view.NodesWithConditions()), maps.Keys(alarms))
	slices.SortFunc(nodes, func(a, b *berthv1.Node) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return slices.Compact(nodes), alarms
}

// outdated returns the changes that bring the nodes' server conditions up to date. It reads no healthy node.
func outdated(view *state.View) (changes []*berthv1.NodesChanged) {
	affected, alarms := affectedNodes(view)
	ready := map[peers]uint64{}
	for _, n := range affected {
		if n.GetStatus() == berthv1.Node_ready {
			for _, name := range tainting(n, alarms[n]) {
				ready[peers{n.GetPool(), n.IsMachine(), name}]++
			}
		}
	}
	batches := map[string]*berthv1.NodesChanged{} // for nodes without an alarm, by widespread types
	for _, n := range affected {
		want := &berthv1.ServerConditions{BmcAlarm: alarms[n]}
		want.Widespread = slices.DeleteFunc(tainting(n, alarms[n]), func(name string) bool {
			count := ready[peers{n.GetPool(), n.IsMachine(), name}]
			return count < 2 || 2*count <= view.ReadyNodeCount(n.GetPool(), n.IsMachine())
		})
		if proto.Equal(want, cmp.Or(n.ServerConditions(), &berthv1.ServerConditions{})) {
			continue
		}
		key := strings.Join(want.Widespread, " ")
		change := batches[key]
		if change == nil || want.BmcAlarm != nil || len(change.NodeIds) == maxNodesPerEntry {
			change = &berthv1.NodesChanged{Conditions: want}
			if changes = append(changes, change); want.BmcAlarm == nil {
				batches[key] = change
			}
		}
		change.NodeIds = append(change.NodeIds, n.GetId())
	}
	return changes
}

// tainting returns the sorted types of the conditions whose taints can be relaxed. Disk pressure and a
// memory shortage are never false alarms.
func tainting(n *berthv1.Node, alarm *berthv1.NodeCondition) (types []string) {
	for _, c := range n.GetConditions() {
		if c.GetStopsPlacement() && !slices.Contains([]string{berthv1.ConditionDiskPressure, berthv1.ConditionMemoryShortage, berthv1.ConditionBMCAlarm}, c.GetType()) {
			types = append(types, c.GetType())
		}
	}
	if alarm.GetStopsPlacement() {
		types = append(types, berthv1.ConditionBMCAlarm)
	}
	slices.Sort(types)
	return types
}
