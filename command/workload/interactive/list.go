package interactive

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// statusTimeout keeps an unreachable node from delaying the list.
const statusTimeout = 3 * time.Second

// listed is a session in a list. alloc and status may be nil.
type listed struct {
	job      *berthv1.Job
	alloc    *berthv1.Alloc
	status   *berthv1.InteractiveSessionStatus
	restarts int
}

func listCommand(a *cli.App) *cobra.Command {
	cmd := a.Remote("list", "List the sessions that are queued or running", "IDLE STOP is the time left if a session is not used again.",
		func(ctx context.Context, c *client.Client, _ []string) error {
			sessions, err := listSessions(ctx, c)
			if err != nil {
				return err
			}
			var items []*structpb.Struct
			for _, s := range sessions {
				items = append(items, s.structured())
			}
			return cli.ShowList(a, items, func() { printSessions(a, sessions) })
		})
	return a.WithOutput(cmd)
}

func listSessions(ctx context.Context, c *client.Client) ([]listed, error) {
	jobs, err := client.All(ctx, c.Jobs.ListJobs, &berthv1.ListJobsRequest{Filter: `session == true and stopped == false and status != "dead"`}, (*berthv1.ListJobsResponse).GetJobs)
	sessions := make([]listed, len(jobs))
	var calls errgroup.Group
	calls.SetLimit(16)
	for i, job := range jobs {
		calls.Go(func() error { return sessions[i].read(ctx, c, job) })
	}
	return sessions, cmp.Or(calls.Wait(), err)
}

func (s *listed) read(ctx context.Context, c *client.Client, summary *berthv1.JobSummary) (err error) {
	namespace, name := summary.GetNamespace(), summary.GetName()
	if s.job, err = c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: namespace, Job: name}); problem.Is(err, problem.NotFound) {
		s.job = &berthv1.Job{Namespace: namespace, Name: name, Stopped: true}
		return nil
	} else if err != nil {
		return err
	}
	allocs, err := c.Allocs.ListAllocs(ctx, &berthv1.ListAllocsRequest{Namespace: namespace, Job: name})
	s.restarts = restartsOf(s.job, allocs.GetAllocs())
	if s.alloc = latestAlloc(s.job, allocs.GetAllocs()); s.alloc.GetStatus() == berthv1.Alloc_running {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		stats, _ := c.Usage.GetAllocStats(ctx, &berthv1.GetAllocStatsRequest{AllocId: s.alloc.GetId()}) // shown as unknown
		s.status = stats.GetSession()
	}
	return err
}

func (s listed) state() string {
	switch {
	case hasEnded(s.job):
		return "ended"
	case s.alloc == nil || s.alloc.Terminal():
		return "queued"
	case s.status.GetWarned():
		return "idle"
	}
	return s.alloc.GetStatus().String()
}

func (s listed) gpus() (total float64) {
	for _, g := range s.job.GetGroups() {
		for _, t := range g.GetTasks() {
			for _, d := range t.GetResources().GetDevices() {
				if d.GetKind() == "gpu" {
					total += float64(d.GetCount()*cmp.Or(d.GetShareMilli(), 1000)) / 1000
				}
			}
		}
	}
	return total
}

func (s listed) structured() *structpb.Struct {
	fields := map[string]any{
		"namespace": s.job.GetNamespace(), "name": s.job.GetName(), "user": s.job.ChargedUser().GetName(), "state": s.state(), "gpus": s.gpus(),
		"alloc_id": s.alloc.GetId(), "node_name": s.alloc.GetNodeName(), "clients": s.status.GetClients(), "restarts": s.restarts, "idle_deadline": nil,
	}
	if deadline := s.status.GetIdleDeadline(); deadline != nil {
		fields["idle_deadline"] = deadline.AsTime().Format(time.RFC3339)
	}
	item, _ := structpb.NewStruct(fields) // the types are supported
	return item
}

func printSessions(a *cli.App, sessions []listed) {
	cli.Table[listed]{
		Empty: "No sessions. Start one with: berth shell -name NAME",
		Columns: []ui.Column{cli.NamespaceColumn, {Title: "NAME", Shrink: 12}, {Title: "USER", Shrink: 8}, {Title: "STATE"},
			{Title: "GPUS", Right: true}, {Title: "NODE", Drop: 2}, {Title: "CLIENTS", Right: true, Drop: 3},
			{Title: "RESTARTS", Right: true, Drop: 1}, {Title: "AGE", Right: true, Drop: 4}, {Title: "IDLE STOP"}},
		Row: func(s listed) []any {
			clients, stop := "-", "-"
			if s.status != nil {
				clients, stop = fmt.Sprint(s.status.GetClients()), "never"
			}
			if deadline := s.status.GetIdleDeadline(); deadline != nil {
				left := max(0, time.Until(deadline.AsTime())).Round(time.Second)
				if left > time.Minute {
					left = left.Round(time.Minute)
				}
				stop = "in " + tasktool.FormatDuration(left)
			}
			return []any{a.NamespaceCell(s.job.GetNamespace()), s.job.GetName(), cmp.Or(ui.OneLine(s.job.ChargedUser().GetName()), "-"), s.state(), s.gpus(),
				cmp.Or(s.alloc.GetNodeName(), "-"), clients, s.restarts, ui.Age(time.Since(s.job.GetSubmitTime().AsTime())), stop}
		},
	}.Print(a, sessions)
}
