package queue

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Command returns `berth queue`.
func Command(a *cli.App) *cobra.Command {
	var limit uint32
	var cmd *cobra.Command
	cmd = cli.Query(a, "queue", "Show the waiting jobs in order, and each namespace's share",
		"Jobs are listed in the order in which they are offered free capacity, with the reason why each is waiting. "+
			"STARTS is the expected start, from the run times of similar jobs, and the start if all jobs run to their max_run_time. Jobs that arrive later can delay both. "+
			"With a half-life of past use, ORDER names the rule that puts a job behind the previous one, and the shares include past use and users. "+
			"PAST is the share of the mean past use, and WEIGHTED is SHARE plus PAST, divided by the weight. "+
			"Positions count all namespaces, and jobs of external schedulers are not listed. "+
			"Without -namespace, the list covers every namespace that you may read. For details about one job, run `berth explain JOB`.",
		func(ctx context.Context, c *client.Client, _ []string) (*berthv1.Queue, error) {
			req := &berthv1.GetQueueRequest{Limit: limit}
			if !cmd.Flags().Changed("namespace") {
				req.Namespace = "*"
			}
			return c.Evaluations.GetQueue(ctx, req)
		}, func(q *berthv1.Queue) {
			printQueuedJobs(a, q, time.Now())
			printShares(a, q)
		})
	cmd.Example = "  berth queue\n  berth queue -namespace research -json"
	cmd.Flags().Uint32Var(&limit, "limit", 100, "list at most this `number` of jobs, up to 10000")
	return cmd
}

func printQueuedJobs(a *cli.App, q *berthv1.Queue, now time.Time) {
	if q.GetTotal() == 0 {
		a.Printf("No jobs are waiting.\n")
		return
	}
	noPastUse := q.GetHalfLife() == nil
	cli.Table[*berthv1.QueuedJob]{
		Columns: []ui.Column{{Title: "#", Right: true}, {Title: "NAMESPACE", Shrink: 9}, {Title: "JOB", Shrink: 12},
			{Title: "USER", Shrink: 6, Omit: noPastUse}, {Title: "ORDER", Omit: noPastUse},
			{Title: "PRIORITY", Right: true, Drop: 2}, {Title: "INSTANCES", Right: true, Drop: 3}, {Title: "WAITING", Right: true, Drop: 1},
			{Title: "STARTS"}, {Title: "REASON", Shrink: 24}},
		Row: func(j *berthv1.QueuedJob) []any {
			instances := fmt.Sprint(j.GetInstances())
			if j.GetGang() {
				instances = "gang of " + instances
			}
			return []any{j.GetPosition(), j.GetNamespace(), j.GetJob(), formatUser(j.GetUser()), formatEnum(j.GetRule().String()),
				j.GetPriority(), instances, ui.Age(now.Sub(j.GetQueueTime().AsTime())),
				cmp.Or(FormatStart(j.GetExpectedStart(), j.GetStartBy(), now), "-"), formatQueueReason(j)}
		},
	}.Print(a, q.GetJobs())
	if more := int(q.GetTotal()) - len(q.GetJobs()); more > 0 {
		a.Printf("... and %d more. Raise -limit to list them.\n", more)
	}
}

func formatUser(user *berthv1.Author) string { return cmp.Or(user.GetName(), "(none)") }

func formatShare(fraction float64) string { return fmt.Sprintf("%.1f%%", 100*fraction) }

// maxListedNodes is the maximum number of held nodes listed in one row of the queue.
const maxListedNodes = 3

func formatQueueReason(j *berthv1.QueuedJob) string {
	text := j.GetReason().String() + ": " + ui.OneLine(j.GetDetail())
	if nodes := j.GetHeldNodes(); len(nodes) > 0 {
		text += "; holds " + strings.Join(nodes[:min(len(nodes), maxListedNodes)], ", ")
		if len(nodes) > maxListedNodes {
			text += ", ..."
		}
	}
	return text
}

func printShares(a *cli.App, q *berthv1.Queue) {
	if len(q.GetShares()) == 0 {
		return
	}
	cli.Table[*berthv1.NamespaceShare]{
		Columns: []ui.Column{{Title: "NAMESPACE", Shrink: 9}, {Title: "WEIGHT", Right: true}, {Title: "SHARE", Right: true}, {Title: "RESOURCE"},
			{Title: "PAST", Right: true, Omit: q.GetHalfLife() == nil}, {Title: "WEIGHTED", Right: true}, {Title: "WAITING", Right: true}, {Title: "BORROWED", Shrink: 8}},
		Row: func(s *berthv1.NamespaceShare) []any {
			return []any{s.GetNamespace(), s.GetWeight(), formatShare(s.GetDominantShare()), cmp.Or(s.GetDominantResource(), "-"),
				formatShare(s.GetPastShare()), formatShare(s.GetWeightedShare()), s.GetWaitingJobs(), formatBorrowed(s.GetBorrowed())}
		},
	}.Section(a, q.GetShares())
	if !q.GetFairShare() {
		a.Printf("\nFair share is off, so shares do not affect the order. Turn it on with: berth operator scheduler set -fair-share\n")
	}
	if q.GetHalfLife() == nil {
		return
	}
	printUserShares(a, q)
	a.Printf("\nPAST is the mean share, with a half-life of %s. WEIGHTED is SHARE plus PAST, divided by WEIGHT.\n", q.GetHalfLife().AsDuration())
	a.Printf("At equal priority, the namespace with the lowest WEIGHTED goes first, and in it the user with the lowest TOTAL.\n")
	if q.GetPastUseTime() == nil {
		a.Printf("Past use has not been read from the history yet, and counts as none.\n")
	}
}

func printUserShares(a *cli.App, q *berthv1.Queue) {
	t := ui.NewTable(ui.Column{Title: "NAMESPACE", Shrink: 9}, ui.Column{Title: "USER", Shrink: 6}, ui.Column{Title: "SHARE", Right: true},
		ui.Column{Title: "PAST", Right: true}, ui.Column{Title: "TOTAL", Right: true}, ui.Column{Title: "WAITING", Right: true})
	rows := 0
	for _, s := range q.GetShares() {
		for _, u := range s.GetUsers() {
			t.Add(s.GetNamespace(), formatUser(u.GetUser()), formatShare(u.GetDominantShare()), formatShare(u.GetPastShare()),
				formatShare(u.GetDominantShare()+u.GetPastShare()), fmt.Sprint(u.GetWaitingJobs()))
			rows++
		}
	}
	if rows == 0 {
		return
	}
	a.Printf("\n")
	a.Table(t)
}

// formatBorrowed returns the non-zero amounts in the syntax of -quota, or "-".
func formatBorrowed(q *berthv1.Quota) string {
	var parts []string
	add := func(name string, n uint64, format func(uint64) string) {
		if n > 0 {
			parts = append(parts, name+"="+strings.ReplaceAll(format(n), " ", ""))
		}
	}
	for _, kind := range cli.SortedKeys(q.GetDevicesMilli()) {
		add(kind, q.GetDevicesMilli()[kind], ui.Milli)
	}
	add("cpu", q.GetCpuMilli(), ui.Milli)
	add("memory", q.GetMemoryMib(), ui.MiB)
	add("best_effort_cpu", q.GetBestEffortCpuMilli(), ui.Milli)
	add("best_effort_memory", q.GetBestEffortMemoryMib(), ui.MiB)
	add("disk", q.GetDiskMib(), ui.MiB)
	add("allocs", q.GetAllocs(), func(n uint64) string { return fmt.Sprint(n) })
	return cmp.Or(strings.Join(parts, ","), "-")
}
