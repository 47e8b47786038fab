package state

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// The conductors table has at most one item. It cannot be watched.
var (
	conductors = newIndex(func(_, _ *berthv1.Conductors) int { return 0 })

	conductorsSchema = &schema{snapshot: recordsOf("conductors", conductors.all, (*Tx).PutConductors)}
)

// Conductors returns the approved conductors, or nil.
func (t *tables) Conductors() *berthv1.Conductors { return conductors.in(t).Get(nil) }

// Conductor returns the approval of a node as a conductor, or nil.
func (t *tables) Conductor(nodeID string) *berthv1.ConductorApproval {
	for _, c := range t.Conductors().GetApproved() {
		if c.GetNodeId() == nodeID {
			return c
		}
	}
	return nil
}

// PutConductors replaces the approved conductors.
func (tx *Tx) PutConductors(c *berthv1.Conductors) { conductors.put(tx, c) }
