package volumes

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Releases up to feature level 4 kept directories outside the pools, with records that follow their nodes' reports.
// Once the servers and a node are upgraded, the leader adopts each one in three steps that can all be repeated:
//
//  1. The agent stores the directory under an ID, and still reports its name.
//  2. One log entry converts the record. The FSM then marks the reported name as a conflict.
//  3. The agent releases every name that has a conflict. It keeps a directory that no record has adopted as unknown data.

const (
	// adoptionPoll is how often a node with such records checks whether the servers have been upgraded.
	adoptionPoll    = 2 * time.Second
	adoptionWorkers = 16
)

// adoptionController is keyed by the IDs of nodes.
func (m *Manager) adoptionController() *controller.Controller[string] {
	addVolume := func(v *berthv1.Volume, add func(string)) {
		if v != nil && v.GetSpec() == nil {
			add(v.GetNodeId())
		}
	}
	addNode := func(view *state.View, n *berthv1.Node, add func(string)) {
		if slices.ContainsFunc(n.GetVolumes(), func(v *berthv1.Volume) bool { return v.GetType() == berthv1.VolumeNamed }) || len(unadopted(view, n)) > 0 {
			add(n.GetId())
		}
	}
	feed := controllers.Feed[string]{
		Store: m.cfg.Store, Tables: []state.Table{state.TableVolumes, state.TableNodes},
		All: func(view *state.View, add func(string)) {
			for n := range view.Nodes("") {
				addNode(view, n, add)
			}
		},
		Changed: func(c *state.Change, add func(string)) {
			switch item := c.Item().(type) {
			case *berthv1.Volume:
				addVolume(item, add)
			case *berthv1.Node:
				addNode(m.cfg.Store.View(), item, add)
			}
		},
	}
	return &controller.Controller[string]{
		Name: "directory-adoption", Log: m.cfg.Log, Workers: adoptionWorkers, MaxBackoff: lastRetry, Reconcile: m.adoptDirectories,
		Sources: []controller.Source[string]{feed.Run},
	}
}

// unadopted returns the records of a node's directories that are outside the pools.
func unadopted(view *state.View, n *berthv1.Node) (all []*berthv1.Volume) {
	for v := range view.VolumesOn(n.GetId()) {
		if v.GetSpec() == nil {
			all = append(all, v)
		}
	}
	return all
}

// adoptionID is the same in every cluster snapshot that has the record, so a restored one finds its data again.
func adoptionID(v *berthv1.Volume) string {
	return uuid.NewSHA1(uuid.Nil, fmt.Appendf(nil, "%s %s %s %d", v.GetNodeId(), v.GetNamespace(), v.GetName(), v.GetCreateRevision())).String()
}

func (m *Manager) adoptDirectories(ctx context.Context, nodeID string) (_ time.Duration, failure error) {
	view := m.cfg.Store.View()
	node := view.Node(nodeID)
	if node == nil || node.GetStatus() != berthv1.Node_ready || !volumerules.HasDirectories(node) {
		return 0, nil
	}
	if view.FeatureLevel() < volumerules.DirectoryLevel {
		return adoptionPoll, nil
	}
	for _, v := range unadopted(view, node) {
		if v.GetStatus() != berthv1.Volume_conflict {
			failure = cmp.Or(m.note(withID(v, adoptionID(v)), stepCreate, m.adoptDirectory(ctx, view, v)), failure)
		}
	}
	for _, reported := range m.cfg.Store.View().Node(nodeID).GetVolumes() {
		if reported.GetType() == berthv1.VolumeNamed && reported.GetStatus() == berthv1.Volume_conflict {
			failure = cmp.Or(m.orderByName(ctx, view, nodeID, reported, uuid.NewString(), berthv1.VolumeOrder_release_directory), failure)
		}
	}
	return 0, failure
}

// withID returns the directory in a pool that has the name of v, and an ID.
func withID(v *berthv1.Volume, id string) *berthv1.Volume {
	return volumerules.AdoptDirectory(v, id, nil)
}

func (m *Manager) orderByName(ctx context.Context, view *state.View, nodeID string, v *berthv1.Volume, id string, action berthv1.VolumeOrder_Action) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := m.order(ctx, view, withID(v, id), nodeID, &berthv1.VolumeOrder{Action: action})
	return err
}

// adoptDirectory converts one record, and finishes a creation that the earlier release had begun.
func (m *Manager) adoptDirectory(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	id := adoptionID(v)
	err := m.orderByName(ctx, view, v.GetNodeId(), v, id, berthv1.VolumeOrder_adopt_directory)
	switch missing := hadNoEffect(err) && problem.Is(err, problem.NotFound); {
	case missing && v.GetStatus() == berthv1.Volume_creating && v.GetIntent() != nil:
		err = m.orderByName(ctx, view, v.GetNodeId(), v, id, berthv1.VolumeOrder_create)
	case missing && view.Node(v.GetNodeId()).Volume(v.GetNamespace(), v.GetName()) == nil:
		return nil // the node reports the directory if it returns
	}
	if err != nil {
		return err
	}
	if err := m.changeUnadopted(ctx, v, &berthv1.VolumeChanged{AdoptedId: id}); err != nil {
		return err
	}
	m.cfg.Log.Info("a directory of an earlier release is now stored by ID", slog.String("namespace", v.GetNamespace()), slog.String("volume", v.GetName()), slog.String("id", id))
	return nil
}

func (m *Manager) changeUnadopted(ctx context.Context, v *berthv1.Volume, change *berthv1.VolumeChanged) error {
	change.Namespace, change.Name, change.NodeId = v.GetNamespace(), v.GetName(), v.GetNodeId()
	return controllers.Commit(ctx, m.cfg.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_VolumeChanged{VolumeChanged: change} })
}

// AdoptionError returns why the last attempt to adopt a directory that is outside the pools was refused, or nil.
func (m *Manager) AdoptionError(v *berthv1.Volume) error {
	return m.CreationError(withID(v, adoptionID(v)))
}

// DeleteUnadopted removes the record of a directory that is outside the pools, if the directory is missing or, with
// force, if its node is down. It never deletes data, and reports whether the node may have some.
func (m *Manager) DeleteUnadopted(ctx context.Context, v *berthv1.Volume, force bool) (dataKept bool, _ error) {
	view := m.cfg.Store.View()
	switch node := view.Node(v.GetNodeId()); {
	case node.Silent() && force:
		return true, m.changeUnadopted(ctx, v, &berthv1.VolumeChanged{Action: berthv1.VolumeChanged_detach})
	case node.Silent():
		return false, problem.New(problem.Conflict, "name", "cannot delete volume %q: node %s is not connected", v.GetName(), v.GetNodeName()).
			WithRemedy("start its agent, or use %s to delete only the record", problem.Flag("force"))
	case node.Volume(v.GetNamespace(), v.GetName()) == nil:
		return false, m.changeUnadopted(ctx, v, &berthv1.VolumeChanged{Action: berthv1.VolumeChanged_delete})
	}
	return false, volumerules.NotAdopted(view, v)
}
