package job

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DeploymentCommands returns `berth deployment`.
func DeploymentCommands(a *cli.App) *cobra.Command {
	return a.Group("deployment", "Inspect and control deployments (rolling updates)", "",
		deploymentList(a), deploymentStatus(a),
		deploymentActionCommand(a, "promote", "Promote the canaries of a deployment", "All canaries must be healthy. Use -group to promote only some groups.",
			berthv1.DeploymentAction_DEPLOYMENT_ACTION_PROMOTE),
		deploymentActionCommand(a, "pause", "Pause a deployment", "",
			berthv1.DeploymentAction_DEPLOYMENT_ACTION_PAUSE),
		deploymentActionCommand(a, "resume", "Resume a paused deployment", "",
			berthv1.DeploymentAction_DEPLOYMENT_ACTION_RESUME),
		deploymentActionCommand(a, "fail", "Mark a deployment as failed", "Stops the canaries. A job with auto_revert reverts to its latest successfully deployed version.",
			berthv1.DeploymentAction_DEPLOYMENT_ACTION_FAIL))
}

func deploymentList(a *cli.App) *cobra.Command {
	var job, filter string
	cmd := cli.List(a, "list", "List deployments", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Deployment, error) {
		return client.All(ctx, c.Deployments.ListDeployments, &berthv1.ListDeploymentsRequest{Job: job, Filter: filter}, (*berthv1.ListDeploymentsResponse).GetDeployments)
	}, func(list []*berthv1.Deployment) {
		cli.Table[*berthv1.Deployment]{
			Empty: fmt.Sprintf("No deployments in namespace %s. Only jobs with an update block have deployments.", a.Client.Namespace()),
			Columns: []ui.Column{{Title: "DEPLOYMENT"}, {Title: "JOB", Shrink: 8}, cli.NamespaceColumn, {Title: "VERSION", Right: true},
				{Title: "STATUS"}, {Title: "HEALTHY", Right: true}, {Title: "STARTED", Drop: 2}, {Title: "REASON", Shrink: 8, Drop: 1}},
			Row: func(d *berthv1.Deployment) []any {
				healthy, desired := deploymentTotals(d)
				return []any{ui.ShortID(d.GetId()), d.GetJob(), a.NamespaceCell(d.GetNamespace()), d.GetJobVersion(), ui.Status(d.GetStatus().String()), fmt.Sprintf("%d/%d", healthy, desired),
					ui.Ago(d.GetCreateTime()), d.GetStatusReason()}
			},
		}.Print(a, list)
	})
	cmd.Flags().StringVar(&job, "job", "", "list only the deployments of this `job`")
	cli.RegisterFilter(cmd, &filter, `status == "running"`)
	return cmd
}

// deploymentTotals sums the healthy and desired instances of all groups.
func deploymentTotals(d *berthv1.Deployment) (healthy, desired uint32) {
	for _, g := range d.GetGroups() {
		healthy, desired = healthy+g.GetHealthy(), desired+g.GetDesired()
	}
	return healthy, desired
}

func deploymentStatus(a *cli.App) *cobra.Command {
	var monitor bool
	cmd := a.Remote("status DEPLOYMENT", "Show the progress of a deployment",
		"DEPLOYMENT is an ID or a unique prefix. With -monitor, waits until the deployment finishes, and exits with 0 on success, 1 on failure or 130 if interrupted.",
		func(ctx context.Context, c *client.Client, args []string) error {
			d, err := c.Deployments.GetDeployment(ctx, &berthv1.GetDeploymentRequest{DeploymentId: args[0]})
			if err != nil {
				return err
			}
			if monitor {
				return monitorDeployment(ctx, a, c, d)
			}
			return a.Show(d, func() { printDeployment(a, d) })
		})
	cmd.Flags().BoolVar(&monitor, "monitor", false, "wait until the deployment finishes")
	cmd.ValidArgsFunction = completeDeployments(a)
	return a.WithOutput(cmd)
}

func printDeployment(a *cli.App, d *berthv1.Deployment) {
	status := d.GetStatus().String()
	a.Printf("%s v%d  %s", a.Paint(ui.Bold, d.GetJob()), d.GetJobVersion(), a.Status(status))
	if r := d.GetStatusReason(); r != "" {
		a.Printf(" (%s)", ui.OneLine(r))
	}
	a.Printf("\nid %s  started %s\n\n", d.GetId(), ui.Ago(d.GetCreateTime()))
	cli.Table[*berthv1.DeploymentGroup]{
		Columns: []ui.Column{{Title: "GROUP", Shrink: 8}, ui.Number("DESIRED", 0), ui.Number("PLACED", 3), ui.Number("HEALTHY", 0), ui.Number("UNHEALTHY", 2),
			ui.Number("CANARIES", 1), {Title: "PROMOTED", Drop: 4}, {Title: "DEADLINE", Drop: 5}},
		Row: func(g *berthv1.DeploymentGroup) []any {
			promoted := "-"
			if g.GetPromoted() || g.GetCanaries() > 0 {
				promoted = ui.YesNo(g.GetPromoted())
			}
			return []any{g.GetGroup(), g.GetDesired(), g.GetPlaced(), g.GetHealthy(), nonZero(g.GetUnhealthy()), g.GetCanaries(), promoted, ui.Ago(g.GetProgressBy())}
		},
	}.Print(a, d.GetGroups())
	for _, g := range d.GetGroups() {
		printTrafficStep(a, g)
	}
	if line := follow.PendingAction(d); line != "" && d.Active() {
		a.Printf("\n%s\n", line)
	}
}

// printTrafficStep prints the figures of a group's canaries and stable instances, if there are any.
func printTrafficStep(a *cli.App, g *berthv1.DeploymentGroup) {
	step := g.GetTraffic()
	if step == nil {
		return
	}
	outcome := ""
	if step.GetPassed() {
		outcome = " (passed)"
	}
	a.Printf("\n%s: step %d of %d, %d%% of the requests to the canaries%s\n", g.GetGroup(), step.GetStep(), step.GetSteps(), step.GetPercent(), outcome)
	t := ui.NewTable(ui.Column{Title: "INSTANCES"}, ui.Column{Title: "REQUESTS", Right: true}, ui.Column{Title: "ERRORS", Right: true}, ui.Column{Title: "MEAN LATENCY", Right: true})
	add := func(name string, c *berthv1.RequestCounts) {
		if c.GetRequests() == 0 {
			t.Add(name, 0, "-", "-")
			return
		}
		t.Add(name, c.GetRequests(), fmt.Sprintf("%.1f%%", c.ErrorPercent()), fmt.Sprintf("%.1f ms", c.GetMeanLatency().AsDuration().Seconds()*1000))
	}
	add("canary", step.GetCanary())
	add("stable", step.GetStable())
	a.Table(t)
}

// monitorDeployment displays a deployment's progress until it finishes.
func monitorDeployment(ctx context.Context, a *cli.App, c *client.Client, d *berthv1.Deployment) error {
	p, printed := a.NewProgress(), ""
	if !a.Structured() {
		a.Printf("%s v%d\n", d.GetJob(), d.GetJobVersion())
	}
	err := cli.Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		current, err := c.Deployments.GetDeployment(ctx, &berthv1.GetDeploymentRequest{DeploymentId: d.GetId(), Index: index, Wait: wait}, header)
		if err != nil {
			return false, err
		}
		d = current
		if !a.Structured() {
			p.Update(follow.RolloutStages(d))
			if line := follow.PendingAction(d); line != "" && line != printed && d.Active() {
				printed = line
				p.Printf("  %s", line)
			}
		}
		return !d.Active(), nil
	})
	if ctx.Err() != nil {
		a.Printf("Stopped watching; the deployment continues. For details, run: berth deployment status %s\n", ui.ShortID(d.GetId()))
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	}
	if err != nil {
		return err
	}
	if err := a.Show(d, func() { printDeploymentResult(a, d) }); err != nil {
		return err
	}
	if d.GetStatus() != berthv1.Deployment_successful {
		return &cli.ExitStatus{Code: cli.ExitError}
	}
	return nil
}

func printDeploymentResult(a *cli.App, d *berthv1.Deployment) {
	a.Printf("%s", a.Status(d.GetStatus().String()))
	if r := d.GetStatusReason(); r != "" {
		a.Printf(": %s", ui.OneLine(r))
	}
	a.Printf("\n")
}

func deploymentActionCommand(a *cli.App, name, short, long string, action berthv1.DeploymentAction) *cobra.Command {
	var groups []string
	cmd := cli.Query(a, name+" DEPLOYMENT", short, long, func(ctx context.Context, c *client.Client, args []string) (*berthv1.Deployment, error) {
		r, err := c.Deployments.ChangeDeployment(ctx, &berthv1.ChangeDeploymentRequest{DeploymentId: args[0], Action: action, Groups: groups})
		return r.GetDeployment(), err
	}, func(deployment *berthv1.Deployment) { printDeploymentChange(a, action, deployment) })
	if action == berthv1.DeploymentAction_DEPLOYMENT_ACTION_PROMOTE {
		cmd.Flags().StringArrayVar(&groups, "group", nil, "`group` to promote; repeatable (default: all)")
	}
	cmd.ValidArgsFunction = completeDeployments(a)
	return cmd
}

// printDeploymentChange confirms an action. It omits instance counts, which the action does not
// update.
func printDeploymentChange(a *cli.App, action berthv1.DeploymentAction, d *berthv1.Deployment) {
	id, outcome := ui.ShortID(d.GetId()), ""
	switch action {
	case berthv1.DeploymentAction_DEPLOYMENT_ACTION_PROMOTE:
		outcome = fmt.Sprintf("is promoted. Watch it with: berth deployment status %s -monitor", id)
	case berthv1.DeploymentAction_DEPLOYMENT_ACTION_PAUSE:
		outcome = fmt.Sprintf("is paused. Resume with: berth deployment resume %s", id)
	case berthv1.DeploymentAction_DEPLOYMENT_ACTION_RESUME:
		outcome = fmt.Sprintf("is resumed. Watch it with: berth deployment status %s -monitor", id)
	case berthv1.DeploymentAction_DEPLOYMENT_ACTION_FAIL:
		outcome = fmt.Sprintf("is marked as failed. For details, run: %s %s", a.Qualify(d.GetNamespace(), "berth job status"), d.GetJob())
	case berthv1.DeploymentAction_DEPLOYMENT_ACTION_NONE:
	}
	a.Printf("The deployment of %s v%d %s\n", d.GetJob(), d.GetJobVersion(), outcome)
}

func completeDeployments(a *cli.App) cobra.CompletionFunc {
	return a.Complete(func(ctx context.Context, c *client.Client, prefix string) ([]string, error) {
		r, err := c.Deployments.ListDeployments(ctx, &berthv1.ListDeploymentsRequest{Prefix: prefix, PageSize: cli.CompleteCount, Stale: true})
		var names []string
		for _, d := range r.GetDeployments() {
			names = append(names, fmt.Sprintf("%s\t%s v%d, %s", d.GetId(), d.GetJob(), d.GetJobVersion(), d.GetStatus()))
		}
		return names, err
	})
}

// printRollout prints a one-line summary of a job's latest deployment.
func printRollout(a *cli.App, d *berthv1.Deployment) {
	if d == nil {
		return
	}
	healthy, desired := deploymentTotals(d)
	status := d.GetStatus().String()
	a.Printf("deployment of v%d  %s  %d/%d healthy", d.GetJobVersion(), a.Status(status), healthy, desired)
	if r := d.GetStatusReason(); r != "" {
		a.Printf("  (%s)", ui.OneLine(r))
	}
	a.Printf("  berth deployment status %s\n", ui.ShortID(d.GetId()))
}
