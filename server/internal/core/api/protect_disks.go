package api

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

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
		return storage.ErrProtected("job.groups", job.GetName(), strings.Join(losses, "; "))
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
			return storage.ErrProtected("job.groups["+g.GetName()+"].update.canary", job.GetName(),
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

// checkNoProtectedDisks refuses to remove a node that has disks of a protected job.
func checkNoProtectedDisks(view *state.View, node *berthv1.Node) error {
	for _, d := range lineage.NewIndex(view).OnNode(node) {
		if view.Job(d.GetNamespace(), d.GetJob()).GetProtected() {
			g := rpc.JobOfAlloc(view, view.Alloc(d.GetId())).GroupNamed(d.GetGroup())
			return storage.ErrProtected("node_id", d.GetJob(),
				"removing node "+node.GetName()+" would abandon "+lineage.DescribeDisks(g)+" of "+d.GetNamespace()+"/"+d.Instance())
		}
	}
	return nil
}
