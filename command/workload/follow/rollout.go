package follow

import (
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// usesDeployments reports whether the job uses deployments. Such a job is watched until the
// deployment of the submitted version finishes.
func (f *Follower) usesDeployments() bool {
	t := f.Job.GetType()
	return (t == berthv1.Job_service || t == berthv1.Job_system) && (f.Job.GetUpdate() != nil ||
		slices.ContainsFunc(f.Job.GetGroups(), func(g *berthv1.Group) bool { return g.GetUpdate() != nil }))
}

// handleRollout replaces handle for a job that uses deployments.
func (f *Follower) handleRollout(ctx context.Context, s Observation) (bool, error) {
	job, d, e := s.Status.GetJob(), s.Status.GetDeployment(), s.Status.GetEvaluation()
	f.printRolloutFailures(ctx, s.Allocs)
	if job.GetVersion() > f.Version {
		return true, f.reportSuperseded(ctx, job)
	}
	f.reportCrashes(ctx, s.Allocs)
	if d.GetJobVersion() != f.Version {
		return false, nil // the deployment has not started yet
	}
	stages := RolloutStages(d)
	if e.GetStatus() == berthv1.Evaluation_blocked && d.Active() {
		return f.reportBlocked(stages, e)
	}
	if f.blocked {
		f.blocked, f.Progress = false, f.NewProgress()
	}
	f.Progress.Update(stages)
	switch d.GetStatus() {
	case berthv1.Deployment_successful:
		// The instances may have broken since, or the deployment may not have considered their checks.
		updating := slices.ContainsFunc(s.Allocs, func(a *berthv1.Alloc) bool {
			return a.Wanted() && !a.Terminal() && a.GetJobVersion() == f.Version && f.AwaitsUpdate(a)
		})
		return f.awaitReady(ctx, s, !updating && s.Status.GetHealth().GetState() != berthv1.JobCrashLooping)
	case berthv1.Deployment_failed:
		if d.GetRevertedTo() != 0 {
			return false, nil // the automatic revert is about to be submitted
		}
		f.Printf("The deployment of v%d failed: %s. For details, run: berth deployment status %s\n", f.Version, ui.OneLine(d.GetStatusReason()), ui.ShortID(d.GetId()))
		return true, &cli.ExitStatus{Code: cli.ExitError}
	case berthv1.Deployment_cancelled:
		f.Printf("The deployment of v%d was cancelled: %s.\n", f.Version, d.GetStatusReason())
		return true, &cli.ExitStatus{Code: cli.ExitError}
	case berthv1.Deployment_running, berthv1.Deployment_paused:
		if f.isHopeless(s) {
			f.readiness.health = s.Status.GetHealth()
			return true, f.reportUnready(ctx, "Failed: the deployment continues until its progress deadline")
		}
		if d.GetStatus() == berthv1.Deployment_running && f.onlyPromotionLeft(d) {
			f.Printf("v%d is waiting for promotion. Promote it with `%[2]s promote %[3]s`, or abort with `%[2]s fail %[3]s`.\n",
				f.Version, "berth deployment", ui.ShortID(d.GetId()))
			return true, nil
		}
		line := PendingAction(d)
		f.printOnce(line, line)
	}
	return false, nil
}

// printRolloutFailures prints each distinct failure of the submitted version once. The rollout
// itself continues until its progress deadline.
func (f *Follower) printRolloutFailures(ctx context.Context, allocs []*berthv1.Alloc) {
	for _, alloc := range f.newFailures(allocs) {
		cause := ui.OneLine(alloc.GetStatusReason())
		key := alloc.GetGroup() + " failed: " + cause
		if alloc.GetJobVersion() != f.Version || slices.Contains(f.printed, key) {
			continue
		}
		f.printed = append(f.printed, key)
		f.Progress.Printf("  %s failed on %s: %s (alloc %s)", cli.InstanceName(alloc),
			cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), cause, ui.ShortID(alloc.GetId()))
		for _, t := range alloc.GetTasks() {
			if key := alloc.GetGroup() + "/" + t.GetTask(); t.GetFailed() && f.crashes.markShown(key) {
				f.printOutputAboveProgress(ctx, alloc.GetId(), t.GetTask())
			}
		}
	}
}

// onlyPromotionLeft reports whether a deployment needs only a manual promotion: its canaries are
// healthy and not promoted automatically, and its other groups are done.
func (f *Follower) onlyPromotionLeft(d *berthv1.Deployment) bool {
	waiting := false
	for _, g := range d.GetGroups() {
		switch strategy := f.Job.GroupNamed(g.GetGroup()).GetUpdate(); {
		case g.GetCanaries() == 0 || g.GetPromoted():
			if g.GetHealthy() < g.GetDesired() {
				return false
			}
		case g.GetCanariesHealthy() == nil, analyzing(g), strategy == nil && f.Job.GetUpdate().GetPromote() == "healthy", strategy.GetPromote() == "healthy":
			return false
		default:
			waiting = true
		}
	}
	return waiting
}

// analyzing reports whether a group's canaries have traffic steps left.
func analyzing(g *berthv1.DeploymentGroup) bool {
	return g.GetTraffic() != nil && !g.GetTraffic().GetPassed() && !g.GetPromoted()
}

// reportSuperseded prints that a newer version has replaced the watched one.
func (f *Follower) reportSuperseded(ctx context.Context, job *berthv1.Job) error {
	if to := job.GetRevertedTo(); to != 0 {
		f.printFailureReason(ctx)
		f.Suggestf(f.Job.GetNamespace(), "The deployment of v%d failed; reverting %s to v%d (as v%d). For details, run: %s -job %s\n",
			f.Version, job.GetName(), to, job.GetVersion(), problem.Command("berth deployment list"), job.GetName())
	} else {
		f.Suggestf(f.Job.GetNamespace(), "v%d superseded v%d. For details, run: %s %s\n", job.GetVersion(), f.Version, problem.Command("berth job status"), job.GetName())
	}
	return &cli.ExitStatus{Code: cli.ExitError}
}

// printFailureReason prints why the watched deployment failed. The failure and the revert can both
// happen between two observations.
func (f *Follower) printFailureReason(ctx context.Context) {
	list, _ := f.Client.Deployments.ListDeployments(ctx, &berthv1.ListDeploymentsRequest{Namespace: f.Job.GetNamespace(), Job: f.Job.GetName()})
	for _, d := range list.GetDeployments() {
		if d.GetJobVersion() == f.Version && d.GetStatus() == berthv1.Deployment_failed {
			f.Printf("%s\n", ui.OneLine(d.GetStatusReason()))
		}
	}
}

// RolloutStages returns the progress of the canaries until promotion, and of all instances after
// it.
func RolloutStages(d *berthv1.Deployment) []ui.Stage {
	var canaries, canariesHealthy, desired, placed, healthy int
	for _, g := range d.GetGroups() {
		if n := int(g.GetCanaries()); n > 0 && !g.GetPromoted() {
			canaries += n
			canariesHealthy += min(n, int(g.GetHealthy()))
		}
		desired += int(g.GetDesired())
		placed += min(int(g.GetDesired()), int(g.GetPlaced()))
		healthy += min(int(g.GetDesired()), int(g.GetHealthy()))
	}
	if canaries > 0 {
		return []ui.Stage{{Label: "canaries", Done: canariesHealthy, Total: canaries, Detail: "healthy"}}
	}
	return []ui.Stage{{Label: "placed", Done: placed, Total: desired, Detail: fmt.Sprintf("v%d", d.GetJobVersion())}, {Label: "healthy", Done: healthy, Total: desired}}
}

// PendingAction describes the operator action that a deployment waits for, or returns "".
func PendingAction(d *berthv1.Deployment) string {
	if d.GetStatus() == berthv1.Deployment_paused {
		return fmt.Sprintf("paused. Resume with: berth deployment resume %s", ui.ShortID(d.GetId()))
	}
	waiting := 0
	for _, g := range d.GetGroups() {
		if g.GetCanaries() > 0 && !g.GetPromoted() {
			if g.GetCanariesHealthy() == nil {
				return ""
			}
			if analyzing(g) {
				return fmt.Sprintf("The canaries of %s get %d%% of the requests. Skip the remaining steps with: berth deployment promote %s",
					g.GetGroup(), g.GetTraffic().GetPercent(), ui.ShortID(d.GetId()))
			}
			waiting += int(g.GetCanaries())
		}
	}
	if waiting == 0 {
		return ""
	}
	return fmt.Sprintf("%s healthy. Promote now with: berth deployment promote %s", ui.Count(waiting, "canary"), ui.ShortID(d.GetId()))
}
