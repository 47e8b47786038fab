package api

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/state"
)

// errProtected refuses an operation that would replace or abandon the disks of a protected job.
func errProtected(field, job, effect string) error {
	return problem.New(problem.Denied, field, "job %q is protected: %s", job, effect).
		WithRemedy("remove protected = true from the job spec to allow this")
}

// checkProtectedVersion refuses a version of a protected job that would remove instances or give
// up their disks, unless that version also clears the protected flag.
func (a *API) checkProtectedVersion(ctx context.Context, job, stored *berthv1.Job) error {
	if !stored.GetProtected() || !job.GetProtected() || stored.GetStopped() {
		return nil
	}
	if err := checkProtected(job, stored); err != nil {
		return err
	}
	if losses := lineage.Losses(a.store.View(), job); len(losses) > 0 {
		return errProtected("job.groups", job.GetName(), strings.Join(losses, "; "))
	}
	hasCanaries := func(g *berthv1.Group) bool {
		return stored.KeepsDisks(g.GetName()) && g.GetStateful() == nil && scheduler.Share(g.GetUpdate().GetCanary(), scheduler.GroupCount(g), 0) > 0
	}
	if !slices.ContainsFunc(job.GetGroups(), hasCanaries) || sameSpec(job, stored) {
		return nil
	}
	outcomes, err := a.planner.DryRun(ctx, job)
	for _, o := range outcomes {
		g := job.GroupNamed(o.GetGroup())
		if hasCanaries(g) && int(o.GetWanted()) > scheduler.GroupSize(job, g)-scheduler.GroupSize(stored, stored.GroupNamed(g.GetName())) {
			return errProtected("job.groups["+g.GetName()+"].update.canary", job.GetName(),
				"its canaries would start empty, and replace "+lineage.DescribeDisks(g)+" of the current instances")
		}
	}
	return err
}

// checkProtectedRevert checks a revert as if it kept the protection. The earlier version may simply
// predate the flag, which is not a decision to give up instances or disks.
func (a *API) checkProtectedRevert(ctx context.Context, to, stored *berthv1.Job) error {
	if !stored.GetProtected() || to.GetProtected() {
		return nil
	}
	to = proto.CloneOf(to)
	to.Protected = true
	return a.checkProtectedVersion(ctx, to, stored)
}

// checkUnprotectedDisks refuses an operation on the disks of an allocation whose job is protected.
// verb says what the operation would do to them.
func checkUnprotectedDisks(view *state.View, allocID, verb string) error {
	alloc, err := allocs.find(view, allocID)
	if err != nil || !view.Job(alloc.GetNamespace(), alloc.GetJob()).GetProtected() {
		return err
	}
	g := jobOfAlloc(view, alloc).GroupNamed(alloc.GetGroup())
	return errProtected("alloc_id", alloc.GetJob(), "this would "+verb+" "+lineage.DescribeDisks(g)+" of "+alloc.Name())
}

// checkNoProtectedDisks refuses to remove a node that has disks of a protected job.
func checkNoProtectedDisks(view *state.View, node *berthv1.Node) error {
	for _, d := range lineage.NewIndex(view).OnNode(node) {
		if view.Job(d.GetNamespace(), d.GetJob()).GetProtected() {
			g := jobOfAlloc(view, view.Alloc(d.GetId())).GroupNamed(d.GetGroup())
			return errProtected("node_id", d.GetJob(),
				"removing node "+node.GetName()+" would abandon "+lineage.DescribeDisks(g)+" of "+d.GetNamespace()+"/"+d.Instance())
		}
	}
	return nil
}
