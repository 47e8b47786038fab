package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/topology"
)

// GrantOf converts an assignment to a grant that shares no memory with it. An error names the
// invalid part of the assignment.
func GrantOf(a *berthv1.Assignment) (topology.Grant, error) { return convert.Grant(a) }

// GrantInto is like GrantOf, but reuses g. A grant of only shared CPU, memory and ports then needs
// no heap allocation.
func GrantInto(g *topology.Grant, a *berthv1.Assignment) error { return convert.GrantInto(g, a) }

// MachineOf converts a node's inventory. An error names the invalid part.
func MachineOf(n *berthv1.Node) (*topology.Machine, error) { return convert.Machine(n) }
