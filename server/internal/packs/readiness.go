package packs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// watchStores records the members of stores as they become ready, so that the guard of their data
// does not depend on an operation that waits.
func (m *Manager) watchStores(ctx context.Context) {
	feed := controllers.Feed[controller.Key]{
		Store: m.cfg.Store, Tables: []state.Table{state.TableServices, state.TableVariables},
		All: func(view *state.View, add func(controller.Key)) {
			for r := range view.Resources(packkind.Pack.Name, "") {
				add(controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()})
			}
		},
		Changed: func(c *state.Change, add func(controller.Key)) {
			switch item := c.Item().(type) {
			case *berthv1.ServiceInstance:
				// The members' job is INSTALLATION or INSTALLATION-VOLUME.
				for name := item.GetJob(); name != ""; name = name[:max(strings.LastIndexByte(name, '-'), 0)] {
					if m.cfg.Store.View().Variable(item.GetNamespace(), name+stateSuffix) != nil {
						add(controller.Key{Namespace: item.GetNamespace(), Name: name})
					}
				}
			case *berthv1.Variable:
				if name, ok := strings.CutSuffix(item.GetName(), stateSuffix); ok {
					add(controller.Key{Namespace: item.GetNamespace(), Name: name})
				}
			}
		},
	}
	c := controller.Controller[controller.Key]{
		Name: "pack-stores", Log: m.cfg.Log, Sources: []controller.Source[controller.Key]{feed.Run},
		Reconcile: func(ctx context.Context, k controller.Key) (time.Duration, error) {
			return 0, m.recordReadiness(ctx, key{k.Namespace, k.Name})
		},
	}
	c.Run(ctx)
}

// recordReadiness adds the ready members to a store's state. It writes only a variable that an operation has created.
func (m *Manager) recordReadiness(ctx context.Context, k key) error {
	view := m.cfg.Store.View()
	stored, record := view.Variable(k.namespace, k.stateID().Name), packkind.Pack.Spec(view.Resource(packkind.Pack.Ref(k.namespace, k.name)))
	if stored == nil || !slices.Contains(record.GetMembers(), k.stateID().Key()) {
		return nil
	}
	v, err := m.cfg.Decrypt(view, stored)
	if err != nil {
		return err
	}
	before := parseState(v.GetItems())
	after := observed(view, k, before)
	if after == before {
		return nil
	}
	err = m.cfg.WriteVariable(ctx, &berthv1.Variable{Namespace: k.namespace, Name: stored.GetName(), Items: after.items()}, stored.GetModifyRevision())
	if problem.Is(err, problem.Conflict) { // the other write has queued the installation again
		return nil
	}
	return err
}

// observed returns a state with the members that are ready in view.
func observed(view *state.View, k key, s storeState) storeState {
	ready, count := volumerules.ReadyMembers(view, k.namespace, k.name, s.Volume)
	var ids []string
	for _, i := range ready {
		if id := volumerules.Find(view, k.namespace, fmt.Sprintf("%s-%d", s.Volume, i)).GetState().GetId(); id != "" {
			ids = append(ids, id)
		}
	}
	return s.observe(ready, ids, count)
}
