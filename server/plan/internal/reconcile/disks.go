package reconcile

import (
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hostGrace is the on_disconnect policy of a group that has persistent disks and does not set
// lost_after. Canonical jobs always have an on_disconnect block, so only lost_after shows whether
// the user set a policy.
var hostGrace = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(berthv1.DefaultHostGrace), Replace: new(bool)}

// keepsDisks reports whether the group's instances have persistent disks.
func (g *group) keepsDisks() bool { return g.heads != nil }

// onDisconnect returns the policy for the group's allocations on nodes that are down.
func (g *group) onDisconnect() *berthv1.DisconnectPolicy {
	if g.spec.GetOnDisconnect().GetLostAfter() == nil && g.keepsDisks() && g.spec.GetStateful() == nil {
		return hostGrace
	}
	return g.spec.GetOnDisconnect()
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
