package fsm

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// setNodePlaces replaces the operator's places of nodes.
func (a *applier) setNodePlaces(cmd *berthv1.NodePlacesSet) {
	for _, id := range slices.Sorted(maps.Keys(cmd.GetPlaces())) {
		stored, place := a.Node(id), cmd.GetPlaces()[id]
		if stored == nil {
			continue // removed while the entry was in flight
		}
		if proto.Size(place) == 0 {
			place = nil
		}
		a.PutNode(cloneWith(stored, func(n *berthv1.Node) { n.OperatorPlace, n.ModifyRevision = place, a.Revision() }))
	}
}
