package maintenance

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// explainFollow completes the record of an instance with a volume that has follow. The survey expects all
// volumes of such an instance to move. If they cannot, they bind it to its node as other local volumes do.
func explainFollow(view *state.View, node *berthv1.Node, a *plan.Remaining) {
	job := view.Job(a.Alloc.GetNamespace(), a.Alloc.GetJob())
	var follows, stays, busy string
	for _, grant := range a.Alloc.GetAssignment().GetVolumes() {
		v := volumerules.Find(view, grant.GetNamespace(), grant.GetName())
		switch {
		case v.GetNodeId() != node.GetId():
		case !v.GetSpec().GetFollow():
			stays = grant.Describe()
		case v.GetState().GetOperation() != nil || v.GetState().GetMove() != nil:
			follows, busy = grant.Describe(), volumerules.Busy(v).Reason
		default:
			follows = grant.Describe()
		}
	}
	if follows != "" && (job.GetGang() || job.GroupNamed(a.Alloc.GetGroup()).GetGang()) {
		stays = follows
	}
	switch {
	case a.Volume != "" || job.GetType() != berthv1.Job_service:
	case stays != "" && (a.Unplaceable || !a.Live): // a live migration also moves the volumes without follow
		a.Unplaceable, a.Volume = true, stays
	case a.Unplaceable && busy != "":
		a.Unplaceable, a.Waits = false, "cannot move while "+busy
	case a.Unplaceable:
		a.Volume = follows
	}
}
