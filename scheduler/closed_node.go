package scheduler

import (
	"math"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// closedNodeGrant is a grant on a NUMA cell that does not exist. A node with such a grant rejects
// all other grants.
var closedNodeGrant = &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Cells: []*berthv1.CellGrant{{Cell: math.MaxUint32}}}}}

// Closing returns a placeholder allocation. Adding it with ChangeAlloc blocks all placements on
// the node until it is removed.
//
// Deprecated: Use Fleet.HoldCapacity, which holds only the resources that a job needs.
func Closing(nodeID string) *berthv1.Alloc {
	return &berthv1.Alloc{NodeId: nodeID, Desired: berthv1.Alloc_stop, Assignment: closedNodeGrant}
}
