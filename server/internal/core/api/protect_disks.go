package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec"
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
	g, err := a.canariesWithNewDisks(ctx, job, stored)
	if g == nil {
		return err
	}
	return storage.ErrProtected("job.groups["+g.GetName()+"].update.canary", job.GetName(), describeCanaries(g))
}

// canariesWithNewDisks returns a group whose rollout would start canaries without its instances' disks, or nil.
func (a *API) canariesWithNewDisks(ctx context.Context, job, stored *berthv1.Job) (*berthv1.Group, error) {
	hasCanaries := func(g *berthv1.Group) bool { return stored.KeepsDisks(g.GetName()) && lineage.Canaries(job, g) > 0 }
	if !slices.ContainsFunc(job.GetGroups(), hasCanaries) || stored.GetStopped() || sameSpec(job, stored) {
		return nil, nil
	}
	outcomes, err := a.planner.DryRun(ctx, job)
	for _, o := range outcomes {
		g := job.GroupNamed(o.GetGroup())
		if hasCanaries(g) && int(o.GetWanted()) > scheduler.GroupSize(job, g)-scheduler.GroupSize(stored, stored.GroupNamed(g.GetName())) {
			return g, nil
		}
	}
	return nil, err
}

func describeCanaries(g *berthv1.Group) string {
	return "its canaries would start empty, and replace " + lineage.DescribeDisks(g) + " of the current instances"
}

// replacedDisks returns PlanJobResponse.replaced_disks.
func (a *API) replacedDisks(ctx context.Context, job, stored *berthv1.Job) ([]string, error) {
	replaced := lineage.Replacements(a.store.View(), job)
	g, err := a.canariesWithNewDisks(ctx, job, stored)
	if g != nil {
		replaced = append(replaced, fmt.Sprintf("group %q: %s", g.GetName(), describeCanaries(g)))
	}
	return replaced, err
}

// checkKeepsDisks refuses a version that would put new disks in the place of existing ones.
func (a *API) checkKeepsDisks(ctx context.Context, job, stored *berthv1.Job) error {
	replaced, err := a.replacedDisks(ctx, job, stored)
	if len(replaced) == 0 {
		return err
	}
	return jobspec.ErrReplacesDisks(job.GetName(), replaced)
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
