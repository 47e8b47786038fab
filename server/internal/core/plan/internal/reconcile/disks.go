package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// keepsDisks reports whether the group's instances have persistent disks.
func (g *group) keepsDisks() bool { return g.heads != nil }

// waitsForDisks reports whether an allocation on an unreachable node has disks there, which a replacement
// would lack. A running instance of a stateful group has its own rules (fencing.go).
func (r *reconciler) waitsForDisks(g *group, a *berthv1.Alloc) bool {
	return r.Job.KeepsLocalDisks(a.GetGroup()) && (a.Dormant() || g.spec.GetStateful() == nil)
}

// followDisks makes an ask the successor of the allocation that has the instance's disks, on the
// same node where possible. It returns false if the ask must wait for that allocation to stop and
// free its resources. A gang is placed as a whole, so its members never wait for that.
func (r *reconciler) followDisks(g *group, ask *Ask) bool {
	if !g.keepsDisks() || ask.Canary || ask.Incoming {
		return true
	}
	gang := r.isGang(g)
	if ask.Replaces {
		ask.StopsFirst = ask.StopsFirst || !gang && !ask.Moves
		return true
	}
	head := g.heads[ask.Index]
	if head == nil {
		return true
	}
	ask.Previous = head
	switch {
	case gang || r.draining(head) || !r.nodeUp(head):
	case head.GetMoved():
		ask.Penalised = head.GetNodeId()
	case !head.Wanted() && !head.Ended():
		return false
	case !g.ran[ask.Index] && g.spec.GetStateful() == nil: // the instance never ran, so no data ties it to this node
	default:
		ask.Penalised, ask.Preferred = "", head.GetNodeId()
	}
	return true
}

// continuesVM reports whether the group still has a VM on volumes that an allocation of any version had.
func (r *reconciler) continuesVM(g *group, a *berthv1.Alloc) bool {
	return slices.ContainsFunc(g.spec.GetTasks(), func(t *berthv1.Task) bool {
		return t.HasVirtualCPUs() && len(t.VolumeDisks()) > 0 && r.Version(a.GetJobVersion()).GroupNamed(a.GetGroup()).TaskNamed(t.GetName()) != nil
	})
}
