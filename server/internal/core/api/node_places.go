package api

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

func (s nodeService) SetNodePlaces(ctx context.Context, q *berthv1.SetNodePlacesRequest) (*berthv1.SetNodePlacesResponse, error) {
	changed, err := changedPlaces(s.a.store.View(), q.GetPlaces())
	if err != nil {
		return nil, err
	}
	if len(changed) == 0 {
		return &berthv1.SetNodePlacesResponse{}, nil
	}
	fact := &berthv1.LogEntry_NodePlacesSet{NodePlacesSet: &berthv1.NodePlacesSet{Places: changed}}
	if entry := (&berthv1.LogEntry{Fact: fact}); proto.Size(entry) > fsm.SizeLimit(entry) {
		return nil, problem.From(rpc.ErrTooLarge(proto.Size(entry), fsm.SizeLimit(entry))).WithRemedy("set the places of fewer nodes at a time")
	}
	if _, err := s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = fact }); err != nil {
		return nil, err
	}
	return &berthv1.SetNodePlacesResponse{Changed: uint32(len(changed))}, nil
}

// changedPlaces validates the requested places, and returns those that differ from the stored ones, by node ID.
func changedPlaces(view *state.View, requested map[string]*berthv1.NodePlace) (map[string]*berthv1.NodePlace, error) {
	changed, namedBy := map[string]*berthv1.NodePlace{}, map[string]string{}
	for _, ref := range slices.Sorted(maps.Keys(requested)) {
		node, err := rpc.FindNode(view, ref)
		if err != nil {
			return nil, err
		}
		if other, twice := namedBy[node.GetId()]; twice {
			return nil, problem.New(problem.Invalid, "places", "%q and %q are the same node", other, ref).WithRemedy("name each node once")
		}
		namedBy[node.GetId()] = ref
		p := cmp.Or(requested[ref], &berthv1.NodePlace{})
		for _, level := range berthv1.TopologyLevels {
			if err := place.CheckName(p.At(level)); err != nil {
				return nil, problem.New(problem.Invalid, "places", "invalid %s of node %s: %w", level, node.GetName(), err)
			}
		}
		if place.Compare(p, node.GetOperatorPlace()) != 0 {
			changed[node.GetId()] = p
		}
	}
	return changed, nil
}
