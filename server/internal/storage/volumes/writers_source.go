package volumes

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

func (m *Manager) writerController() *controller.Controller[controller.Key] {
	return &controller.Controller[controller.Key]{
		Name: "volume-writers", Log: m.cfg.Log, Workers: writerWorkers, MaxBackoff: writerPoll, Resync: resync, Reconcile: m.reconcileWriters,
		Sources: []controller.Source[controller.Key]{m.usedVolumes},
	}
}

// usedVolumes is the source of the volumes that have a claim or a writer. It follows nodes and
// allocations only once such a volume exists.
func (m *Manager) usedVolumes(ctx context.Context, add func(controller.Key)) {
	index := volumesByUser{}
	feed := controllers.Feed[controller.Key]{Store: m.cfg.Store, Tables: []state.Table{state.TableVolumes}, All: index.rebuild, Changed: index.changed}
	waiting, found := context.WithCancel(ctx)
	defer found()
	feed.Run(waiting, func(controller.Key) { found() })
	feed.Tables = append(feed.Tables, state.TableNodes, state.TableAllocs)
	feed.Run(ctx, add)
}

// volumesByUser finds volumes by the IDs in usersOf. Grants cannot replace it, because a writer
// outlasts the grant of a volume that is being detached.
type volumesByUser map[string]map[*berthv1.Volume]bool

// usersOf returns the IDs of the nodes that claim a volume, and of its writers' nodes and allocations.
func usersOf(v *berthv1.Volume) []string {
	ids := slices.Clone(v.GetState().GetClaimNodes())
	for _, w := range v.GetState().GetWriters() {
		ids = append(ids, w.GetNodeId(), w.GetAllocId())
	}
	return ids
}

// replace updates the index, and reports whether after has a user. Either volume may be nil.
func (x volumesByUser) replace(before, after *berthv1.Volume) (used bool) {
	for _, id := range usersOf(before) {
		if delete(x[id], before); len(x[id]) == 0 {
			delete(x, id)
		}
	}
	for _, id := range usersOf(after) {
		if x[id] == nil {
			x[id] = map[*berthv1.Volume]bool{}
		}
		x[id][after], used = true, true
	}
	return used
}

func (x volumesByUser) rebuild(view *state.View, add func(controller.Key)) {
	clear(x)
	for v := range view.Volumes("") {
		if x.replace(nil, v) {
			add(controller.Key{Namespace: v.GetNamespace(), Name: v.GetName()})
		}
	}
}

func (x volumesByUser) changed(c *state.Change, add func(controller.Key)) {
	var affected map[*berthv1.Volume]bool
	switch c.Table {
	case state.TableVolumes:
		before, _ := c.Before().(*berthv1.Volume)
		after, _ := c.Item().(*berthv1.Volume)
		if x.replace(before, after) && volumeChanged(c) {
			add(controller.Key{Namespace: c.Namespace, Name: c.Key()})
		}
	case state.TableNodes:
		if c.Kind != state.Updated || poolsChanged(c) {
			affected = x[c.Key()]
		}
	case state.TableAllocs:
		_, row := c.Allocs()
		if !row.Exists() || row.Ended() {
			affected = x[c.Key()]
			break
		}
		for _, grant := range row.Assignment().GetVolumes() { // the claim may be stranded, or need a fence
			if grant.GetPool() != "" {
				add(controller.Key{Namespace: grant.GetNamespace(), Name: grant.GetName()})
			}
		}
	}
	for v := range affected {
		add(controller.Key{Namespace: v.GetNamespace(), Name: v.GetName()})
	}
}
