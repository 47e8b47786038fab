package plan

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/vmname"
)

// compileStopped compiles a group for the placement of a stopped VM.
func compileStopped(view *state.View, spec *berthv1.Job, group *berthv1.Group) (*scheduler.Group, error) {
	return scheduler.CompileWith(spec, group, scheduler.Options{Physical: physicalNetworks(view, spec.GetNamespace(), group), Stopped: true})
}

// releaseStopped releases the CPU, memory and devices of a VM whose agent has confirmed its stop.
func (l *Loop) releaseStopped(j *job, b *batch, id string) {
	a := l.view.Alloc(id)
	if !a.Halted() || !a.Wanted() || a.Terminal() || a.Stopped() || l.resizing[id] != nil {
		return
	}
	if to, err := l.fleet.Stop(a); err == nil {
		l.proposeGrant(j, b, a, &berthv1.AllocChange{AllocId: id, JobVersion: a.GetJobVersion(), Assignment: to})
	}
}

// powerChanged reports whether an allocation has changed in a way that reconcile's power handling reads.
func powerChanged(before, after *state.AllocRow) bool {
	if !after.HasPower() {
		return false
	}
	from, to := before.Alloc(), after.Alloc()
	return from.GetPower().GetSequence() != to.GetPower().GetSequence() || from.Halted() != to.Halted() || from.Stopped() != to.Stopped()
}

// moveCold serves a Migrate request for a VM that is stopped or must restart. It ends the allocation if
// another node can take the VM, and records that node. The next evaluation places the successor there.
func (l *Loop) moveCold(j *job, b *batch, r *request, spec *berthv1.Job, a *berthv1.Alloc) {
	g := spec.GroupNamed(a.GetGroup())
	if g == nil || spec.GetStopped() || l.nodes[a.GetNodeId()].GetStatus() != berthv1.Node_ready {
		r.answer(problem.New(problem.Conflict, "alloc_id", "%s cannot move: it is being removed, or its node %s is not ready", vmname.Of(spec, a), a.GetNodeName()))
		return
	}
	if g.HasPersistentDisks() && !spec.KeepsDisks(g.GetName()) && !r.move.restart {
		r.answer(problem.New(problem.Conflict, "alloc_id", "%s is ephemeral and stopped, so a move would discard its disks", vmname.Of(spec, a)).
			WithRemedy("start it and migrate it live, or remove ephemeral from its group"))
		return
	}
	if !a.Stopped() && l.occupancy.budget(scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}) < 1 {
		r.answer(problem.New(problem.Conflict, "alloc_id", "%s stays on %s: a disruption budget protects it", vmname.Of(spec, a), a.GetNodeName()))
		return
	}
	l.fleet.ChangeAlloc(a, nil)
	p, err := l.placeMove(j, spec, g, a, r.move.node, true)
	l.fleet.ChangeAlloc(nil, a)
	if err != nil {
		r.answer(err)
		return
	}
	power := cmp.Or(proto.CloneOf(a.GetPower()), &berthv1.Power{})
	power.Sequence, power.MoveTo = power.GetSequence()+1, p.NodeID
	b.flush()
	first := len(b.full)
	b.addChange(j, &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reasonMoved, Moved: true, Power: power})
	b.flush()
	committed := &berthv1.CommittedPlacement{NodeId: p.NodeID, NodeName: p.NodeName}
	r.outcome = &Outcome{Response: &berthv1.SubmitPlanResponse{
		Placements: []*berthv1.PlacementResult{{Result: &berthv1.PlacementResult_Committed{Committed: committed}}},
	}}
	for _, e := range b.full[first:] {
		e.request = r
		r.entries++
	}
}
