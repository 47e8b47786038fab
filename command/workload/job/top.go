package job

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of `berth top`, which calls the agent of every allocation twice.
const (
	maxMeasured    = 1000
	measureWorkers = 32
	measureTimeout = 5 * time.Second
	measurePeriod  = time.Second
)

// taskUsage is a row of `berth top`. Its JSON form is the command's structured output.
type taskUsage struct {
	Namespace          string `json:"namespace"`
	Job                string `json:"job"`
	Group              string `json:"group"`
	Index              uint32 `json:"index"`
	Task               string `json:"task"`
	AllocID            string `json:"alloc_id"`
	NodeName           string `json:"node_name"`
	CPUMilli           uint64 `json:"cpu_milli"`
	MemoryBytes        uint64 `json:"memory_bytes"`
	GrantedMemoryBytes uint64 `json:"granted_memory_bytes"`
	Pids               uint64 `json:"pids"`
}

// TopCommand returns `berth top`.
func TopCommand(a *cli.App) *cobra.Command {
	var long bool
	var node, order string
	var cmd *cobra.Command
	cmd = a.Remote("top [JOB]", "Show the CPU and memory usage of running tasks",
		fmt.Sprintf("Measures the tasks of JOB, or of the whole namespace, for one second. CPU is in millicores. At most %d allocations are measured.", maxMeasured),
		func(ctx context.Context, c *client.Client, args []string) error {
			if order != "cpu" && order != "memory" && order != "name" {
				return cli.UsageError(cmd, "invalid -sort %q; use cpu, memory or name", order)
			}
			rows, err := measureAll(ctx, a, c, args, node)
			if err != nil {
				return err
			}
			slices.SortStableFunc(rows, func(x, y taskUsage) int {
				switch order {
				case "cpu":
					return cmp.Compare(y.CPUMilli, x.CPUMilli)
				case "memory":
					return cmp.Compare(y.MemoryBytes, x.MemoryBytes)
				}
				return 0
			})
			return showUsage(a, rows, long)
		})
	cmd.Flags().StringVar(&node, "node", "", "measure only the tasks on this `node`")
	cmd.Flags().StringVar(&order, "sort", "cpu", "sort by `key`: cpu, memory or name")
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

// measureAll returns the usage of the selected tasks, by name. An allocation that cannot be
// measured is a warning, unless none can.
func measureAll(ctx context.Context, a *cli.App, c *client.Client, args []string, node string) ([]taskUsage, error) {
	req := &berthv1.ListAllocsRequest{Filter: `status == "running"`}
	if node != "" {
		n, err := c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: node})
		if err != nil {
			return nil, err
		}
		req.NodeId = n.GetId()
	}
	allocs, err := listInstances(ctx, c, args, req)
	if err != nil {
		return nil, err
	}
	if len(allocs) > maxMeasured {
		return nil, problem.New(problem.Invalid, "", "%d allocations are running, and at most %d can be measured", len(allocs), maxMeasured).
			WithRemedy("select a job, or a node with -node")
	}
	errs := make([]error, len(allocs))
	before := sampleStats(ctx, c, allocs, errs)
	delay.Sleep(ctx, measurePeriod)
	after := sampleStats(ctx, c, allocs, errs)
	if ctx.Err() != nil {
		return nil, &cli.ExitStatus{Code: cli.ExitInterrupted}
	}
	if len(errs) > 0 && !slices.Contains(errs, nil) {
		return nil, errs[0]
	}
	rows := []taskUsage{}
	for i, alloc := range allocs {
		if errs[i] != nil {
			a.Note("Warning: cannot measure %s: %s", alloc.Name(), ui.OneLine(problem.From(errs[i]).Reason))
		}
		rows = append(rows, usageBetween(alloc, before[i], after[i])...)
	}
	return rows, nil
}

// sampleStats samples the allocations whose element of errs is nil, and records new errors there.
func sampleStats(ctx context.Context, c *client.Client, allocs []*berthv1.Alloc, errs []error) []*berthv1.AllocStats {
	stats := make([]*berthv1.AllocStats, len(allocs))
	var workers errgroup.Group
	workers.SetLimit(measureWorkers)
	for i, alloc := range allocs {
		workers.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, measureTimeout)
			defer cancel()
			if errs[i] == nil {
				stats[i], errs[i] = c.Usage.GetAllocStats(ctx, &berthv1.GetAllocStatsRequest{AllocId: alloc.GetId()})
			}
			return nil
		})
	}
	_ = workers.Wait()
	return stats
}

// usageBetween returns the usage of an allocation's tasks between two samples. A task that has
// restarted in between shows no CPU usage.
func usageBetween(alloc *berthv1.Alloc, before, after *berthv1.AllocStats) (rows []taskUsage) {
	for _, s := range after.GetTasks() {
		row := taskUsage{
			Namespace: alloc.GetNamespace(), Job: alloc.GetJob(), Group: alloc.GetGroup(), Index: alloc.GetIndex(), Task: s.GetTask(),
			AllocID: alloc.GetId(), NodeName: alloc.GetNodeName(), MemoryBytes: s.GetMemoryBytes(), Pids: s.GetPids(),
		}
		for _, old := range before.GetTasks() {
			used, elapsed := s.GetCpuTime().AsDuration()-old.GetCpuTime().AsDuration(), s.GetTime().AsTime().Sub(old.GetTime().AsTime())
			if old.GetTask() == s.GetTask() && used > 0 && elapsed > 0 {
				row.CPUMilli = uint64(1000 * used.Seconds() / elapsed.Seconds())
			}
		}
		if len(alloc.GetAssignment().GetTasks()) == 1 { // a best-effort grant is not divided by task
			row.GrantedMemoryBytes = alloc.GetAssignment().GetBestEffort().GetMemoryMib() << 20
		}
		for _, grant := range alloc.GetAssignment().GetTasks() {
			for _, cell := range grant.GetCells() {
				if grant.GetTask() == s.GetTask() {
					row.GrantedMemoryBytes += cell.GetMemoryMib() << 20
				}
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func showUsage(a *cli.App, rows []taskUsage, long bool) error {
	return cli.Table[taskUsage]{
		Empty: "No running task reports its usage.",
		Columns: []ui.Column{{Title: "ALLOC", Drop: 3}, cli.NamespaceColumn, {Title: "JOB", Shrink: 8}, {Title: "TASK", Shrink: 10},
			{Title: "NODE", Shrink: 6, Drop: 4}, {Title: "CPU", Right: true}, {Title: "MEMORY", Right: true},
			{Title: "GRANTED", Right: true, Drop: 2}, {Title: "PIDS", Right: true, Drop: 5}},
		Row: func(r taskUsage) []any {
			return []any{cli.FormatID(r.AllocID, long), a.NamespaceCell(r.Namespace), r.Job, fmt.Sprintf("%s[%d]/%s", r.Group, r.Index, r.Task), r.NodeName,
				fmt.Sprintf("%dm", r.CPUMilli), bytesize.Format(r.MemoryBytes), bytesize.Format(r.GrantedMemoryBytes), r.Pids}
		},
	}.Show(a, rows)
}
