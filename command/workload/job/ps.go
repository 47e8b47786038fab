package job

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/alloc"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PsCommand returns `berth ps`.
func PsCommand(a *cli.App) *cobra.Command {
	var long, all bool
	cmd := a.Remote("ps [JOB]", "List running instances with their restarts and ports",
		"Lists the allocations of JOB, or of the whole namespace, that have not terminated. For a periodic or parameterized job, shows the latest run.",
		func(ctx context.Context, c *client.Client, args []string) error {
			filter := `status == "pending" or status == "running" or status == "unknown"`
			if all {
				filter = ""
			}
			allocs, err := listInstances(ctx, c, args, &berthv1.ListAllocsRequest{Filter: filter})
			if err != nil {
				return err
			}
			if a.Structured() {
				return cli.ShowList(a, allocs, nil)
			}
			if len(allocs) == 0 {
				a.Printf("No instances are running. For details, run: %s\n", strings.Join(append([]string{a.Qualify(c.Namespace(), "berth job status")}, args...), " "))
				return nil
			}
			unready, err := unreadyInstances(ctx, c)
			if err != nil {
				return err
			}
			printInstances(a, allocs, unready, alloc.NodesOfPorts(ctx, c.Nodes, allocs...), long)
			return nil
		})
	cmd.Flags().BoolVarP(&all, "all", "a", false, "also list terminated allocations")
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

// listInstances returns the allocations that req selects, by job and instance. args may name a job.
func listInstances(ctx context.Context, c *client.Client, args []string, req *berthv1.ListAllocsRequest) ([]*berthv1.Alloc, error) {
	if len(args) > 0 {
		job, err := follow.JobOrLatestRun(ctx, c, args[0])
		if err != nil {
			return nil, err
		}
		req.Job = job.GetName()
	}
	allocs, err := client.All(ctx, c.Allocs.ListAllocs, req, (*berthv1.ListAllocsResponse).GetAllocs)
	slices.SortStableFunc(allocs, func(a, b *berthv1.Alloc) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetJob(), b.GetJob()), follow.CompareInstances(a, b))
	})
	return allocs, err
}

// unreadyInstances returns why service instances get no traffic, by allocation ID.
func unreadyInstances(ctx context.Context, c *client.Client) (map[string]string, error) {
	services, err := client.All(ctx, c.Services.ListServices, &berthv1.ListServicesRequest{}, (*berthv1.ListServicesResponse).GetServices)
	reasons := map[string]string{}
	for _, s := range services {
		if s.GetReady() == s.GetInstances() {
			continue
		}
		r, err := c.Services.GetService(ctx, &berthv1.GetServiceRequest{Namespace: s.GetNamespace(), Service: s.GetName()})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return nil, err
		}
		for _, i := range r.GetInstances() {
			if !i.GetReady() && !i.LacksOnlyRole() {
				reasons[i.GetAllocId()] = i.GetReason()
			}
		}
	}
	return reasons, err
}

func printInstances(a *cli.App, allocs []*berthv1.Alloc, unready map[string]string, nodes map[string]*berthv1.Node, long bool) {
	cli.Table[*berthv1.Alloc]{
		Columns: []ui.Column{{Title: "ALLOC"}, cli.NamespaceColumn, {Title: "JOB", Shrink: 8}, {Title: "GROUP", Shrink: 8, Drop: 2},
			{Title: "NODE", Shrink: 6, Drop: 5}, {Title: "STATUS"}, {Title: "RESTARTS", Right: true, Drop: 3},
			{Title: "SINCE", Drop: 7}, {Title: "PORTS", Shrink: 12, Drop: 4}, {Title: "REASON", Shrink: 8, Drop: 6}},
		Row: func(instance *berthv1.Alloc) []any {
			status, reason := cli.AllocStatusText(instance), cli.AllocReason(instance)
			switch {
			case instance.Terminal() || instance.GetStatus() == berthv1.Alloc_unknown:
			case !instance.Wanted():
				status = "stopping"
			case follow.IsRestarting(instance):
				status = "restarting"
			case instance.GetStatus() == berthv1.Alloc_running && unready[instance.GetId()] != "":
				status, reason = "not ready", unready[instance.GetId()]
			}
			var restarts uint32
			for _, task := range instance.GetTasks() {
				restarts += task.GetRestarts()
			}
			return []any{cli.FormatID(instance.GetId(), long), a.NamespaceCell(instance.GetNamespace()), instance.GetJob(), cli.InstanceName(instance),
				cli.NodeLabel(instance.GetNodeName(), instance.GetNodeId()), ui.Status(status), nonZero(restarts),
				ui.Ago(cmp.Or(instance.GetStatusTime(), instance.GetCreateTime())), alloc.FormatPorts(instance, nodes[instance.GetId()]), reason}
		},
	}.Print(a, allocs)
}
