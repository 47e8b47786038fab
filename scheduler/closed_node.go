package scheduler

import (
	"math"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// closedNodeGrant is a grant on a cell that no node has. A node with such a grant accepts no
// others.
var closedNodeGrant = &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Cells: []*berthv1.CellGrant{{Cell: math.MaxUint32}}}}}

// Closing returns a placeholder allocation. While ChangeAlloc has added it, nothing is placed on
// the node.
//
// Deprecated: Use Fleet.HoldCapacity, which holds only the resources that a job needs.
func Closing(nodeID string) *berthv1.Alloc {
	return &berthv1.Alloc{NodeId: nodeID, Desired: berthv1.Alloc_stop, Assignment: closedNodeGrant}
}
