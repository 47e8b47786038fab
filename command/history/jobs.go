package history

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func jobsCommand(a *cli.App) *cobra.Command {
	var limit uint
	q := &berthv1.ListFinishedJobsRequest{}
	cmd := a.Remote("jobs [NAME]", "List finished and stopped jobs",
		"Lists each run of a job, oldest first, even after the job was purged or garbage-collected. NAME also selects the runs of a scheduled or parameterized job.",
		func(ctx context.Context, c *client.Client, args []string) error {
			q.Namespace, q.Name = namespace(a), strings.Join(args, "")
			jobs, more, extent, err := listJobs(ctx, c, q, limit)
			if err != nil {
				return err
			}
			defer noteExtent(a, extent, q.GetSince(), more)
			return cli.ShowList(a, jobs, func() { printJobs(a, jobs) })
		})
	registerPeriod(cmd.Flags(), &q.Since, &q.Until)
	f := cmd.Flags()
	f.UintVar(&limit, "limit", defaultLimit, "list at most this `number` of jobs; 0 lists all")
	f.StringVar(&q.User, "user", "", "list only the jobs of the user or token with this `name`")
	f.StringVar(&q.Result, "result", "", "list only this `result`: succeeded, failed or stopped")
	f.StringVar(&q.Search, "search", "", "list only jobs whose name, reason or last node contains this `text`")
	return a.WithOutput(cmd)
}

func listJobs(ctx context.Context, c *client.Client, q *berthv1.ListFinishedJobsRequest, limit uint) (jobs []*berthv1.FinishedJob, more bool, extent *berthv1.HistoryExtent, err error) {
	jobs, more, err = latest(limit, func(token string, size uint32) ([]*berthv1.FinishedJob, string, error) {
		q.PageToken, q.PageSize = token, size
		resp, err := c.History.ListFinishedJobs(ctx, q)
		extent = resp.GetExtent()
		return resp.GetJobs(), resp.GetNextPageToken(), err
	})
	return jobs, more, extent, err
}

func printJobs(a *cli.App, jobs []*berthv1.FinishedJob) {
	cli.Table[*berthv1.FinishedJob]{
		Empty: "No finished jobs match.",
		Columns: []ui.Column{{Title: "ID"}, {Title: "NAMESPACE", Drop: 1}, {Title: "JOB", Shrink: 16}, {Title: "USER", Drop: 2},
			{Title: "RESULT"}, {Title: "FINISHED"}, {Title: "RAN", Drop: 3}, {Title: "REASON", Drop: 4, Shrink: 20}},
		Row: func(f *berthv1.FinishedJob) []any {
			var reason string
			if f.GetReason() != "" {
				reason = cmp.Or(f.GetLast().GetReason(), f.GetReason())
			}
			return []any{f.GetId(), f.GetNamespace(), f.GetName(), formatUser(f.GetUser()), ui.Status(f.GetResult()), formatTime(f.GetFinishTime()), runTime(f), reason}
		},
	}.Print(a, jobs)
}

func runTime(f *berthv1.FinishedJob) string {
	if f.GetStartTime() == nil {
		return ""
	}
	return ui.Age(max(0, f.GetFinishTime().AsTime().Sub(f.GetStartTime().AsTime())))
}

var finishedID = regexp.MustCompile(`^\d+-\d+$`)

func resultCommand(a *cli.App) *cobra.Command {
	var spec bool
	cmd := a.Remote("result JOB|ID", "Show the result, last output or spec of a finished job",
		"Shows the run with an ID from berth history jobs, or the latest run of a job in the current namespace.\n\n"+
			"The output needs the capability logs. It is the last 4 KiB of each stream of up to four tasks, from the last allocation that failed or else "+
			"the last one. It is missing if the node was unreachable, or if a running job was purged. Each line of a variable's value that has at least 6 bytes is replaced with [redacted], unless the variable changed before the job ended.",
		func(ctx context.Context, c *client.Client, args []string) error {
			f, err := findJob(ctx, c, args[0])
			if err != nil {
				return err
			}
			if spec && !a.Structured() {
				return printSpec(a, f)
			}
			return a.Show(f, func() { printResult(a, f) })
		})
	cmd.Flags().BoolVar(&spec, "spec", false, "print the job's spec as HCL, which berth run accepts")
	return a.WithOutput(cmd)
}

func findJob(ctx context.Context, c *client.Client, nameOrID string) (*berthv1.FinishedJob, error) {
	if finishedID.MatchString(nameOrID) {
		if f, err := c.History.GetFinishedJob(ctx, &berthv1.GetFinishedJobRequest{Id: nameOrID}); !problem.Is(err, problem.NotFound) {
			return f, err
		}
	}
	jobs, _, _, err := listJobs(ctx, c, &berthv1.ListFinishedJobsRequest{Name: cmp.Or(nameOrID, " "), Namespace: c.Namespace()}, 1)
	if err != nil {
		return nil, err
	}
	if len(jobs) == 0 {
		return nil, problem.New(problem.NotFound, "", "the history has no finished job %q in namespace %q", nameOrID, c.Namespace()).
			WithRemedy("list the finished jobs with berth history jobs")
	}
	return c.History.GetFinishedJob(ctx, &berthv1.GetFinishedJobRequest{Id: jobs[0].GetId()})
}

func printSpec(a *cli.App, f *berthv1.FinishedJob) error {
	if f.GetSpec() == nil {
		return problem.New(problem.NotFound, "", "the spec of job %s has been deleted to keep the history within its size limit", f.GetName())
	}
	text, err := jobspec.Marshal(f.GetSpec().WithoutInjected(), jobspec.HCL)
	if err == nil {
		_, err = a.Out.Write(text)
	}
	return err
}

func printResult(a *cli.App, f *berthv1.FinishedJob) {
	field := a.Fields(11)
	field("Job", fmt.Sprintf("%s/%s, version %d", f.GetNamespace(), f.GetName(), f.GetVersion()))
	field("ID", f.GetId())
	field("Result", strings.TrimSuffix(f.GetResult()+": "+f.GetReason(), ": "))
	field("User", formatUser(f.GetUser()))
	field("Submitted", formatTime(f.GetSubmitTime()))
	field("Finished", formatTime(f.GetFinishTime()))
	field("Ran", runTime(f))
	if last := f.GetLast(); last != nil {
		field("Allocations", fmt.Sprintf("%d, of which %d failed", f.GetAllocs(), f.GetFailedAllocs()))
		field("Last", strings.TrimSuffix(fmt.Sprintf("%s[%d] on %s, %s: %s", last.GetGroup(), last.GetIndex(), last.GetNodeName(), last.GetStatus(), last.GetReason()), ": "))
		for _, t := range last.GetTasks() {
			field("Task", t.GetName()+": "+formatExit(t))
		}
	}
	if f.GetNoOutputReason() != "" {
		a.Printf("\nNo output: %s.\n", ui.OneLine(f.GetNoOutputReason()))
	}
	for _, output := range f.GetOutput() {
		a.Printf("\nEnd of the %s of task %s:\n", output.GetStream(), ui.OneLine(output.GetTask()))
		for line := range strings.Lines(output.GetText()) { // another user's task must not control the terminal
			a.Printf("  %s\n", strings.TrimRight(ui.OneLine(line), " "))
		}
	}
}

func formatExit(t *berthv1.FinishedAlloc_Task) string {
	text := fmt.Sprint("exit code ", t.GetExitCode())
	switch {
	case t.ExitCode == nil:
		text = "no exit code"
	case t.GetOomKilled():
		text = "out of memory"
	case t.GetSignal() != 0:
		text = fmt.Sprint("signal ", t.GetSignal())
	}
	if t.GetRestarts() > 0 {
		text += ", " + ui.Count(t.GetRestarts(), "restart")
	}
	return text
}
