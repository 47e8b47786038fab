package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// persistentDisksLevel is the feature level from which agents keep VM disks without sticky_disk.
const persistentDisksLevel = 2

// checkDiskSupport protects VM disks while agents are being upgraded. It refuses a job version
// that would stop a persistent VM on an agent that discards its disks, and returns a warning as
// long as the cluster has such agents.
func (a *API) checkDiskSupport(ctx context.Context, view *state.View, job *berthv1.Job) (warnings []string, err error) {
	if !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return keepsDisksByDefault(job, g.GetName()) }) {
		return nil, nil
	}
	for node := range view.Nodes("") {
		if node.AgentFeatureLevel() < persistentDisksLevel {
			warning := fmt.Sprintf("agents below feature level %d, such as %s, do not keep VM disks across updates, stops and drains; upgrade them",
				persistentDisksLevel, node.GetName())
			return []string{warning}, a.checkStops(ctx, view, job)
		}
	}
	return nil, nil
}

func (a *API) checkStops(ctx context.Context, view *state.View, job *berthv1.Job) error {
	outdated := map[string]string{} // a node name by group
	for alloc := range view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		if alloc.Wanted() && !alloc.Ended() && keepsDisksByDefault(job, alloc.GetGroup()) &&
			view.Node(alloc.GetNodeId()).AgentFeatureLevel() < persistentDisksLevel {
			outdated[alloc.GetGroup()] = alloc.GetNodeName()
		}
	}
	if len(outdated) == 0 {
		return nil
	}
	outcomes, err := a.planner.DryRun(ctx, job)
	for _, o := range outcomes {
		if node := outdated[o.GetGroup()]; node != "" && o.GetStopped() > 0 {
			return problem.New(problem.Unsupported, "job.groups["+o.GetGroup()+"]", "the update stops VMs, and the agent on %s is too old to keep their disks", node).
				WithRemedy("upgrade the agent first, or set ephemeral = true to discard the disks")
		}
	}
	return err
}

func keepsDisksByDefault(job *berthv1.Job, group string) bool {
	return job.KeepsLocalDisks(group) && !job.GroupNamed(group).GetStateful().GetStickyDisk()
}
