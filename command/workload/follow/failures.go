package follow

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits on the output for failed tasks.
const (
	ShownFailures   = 3
	shownEvents     = 5
	shownLogLines   = 10
	shownLineLength = 1000
)

// newFailures returns the allocations that have failed since the watch started.
func (f *Follower) newFailures(allocs []*berthv1.Alloc) []*berthv1.Alloc {
	var failed []*berthv1.Alloc
	for _, alloc := range allocs {
		before, seen := f.lastStatus[alloc.GetId()]
		f.lastStatus[alloc.GetId()] = alloc.GetStatus()
		if alloc.GetStatus() != berthv1.Alloc_failed || alloc.EvictedByNode() {
			continue
		}
		if alloc.GetCreateRevision() >= f.evalRevision || (seen && before != berthv1.Alloc_failed) {
			failed = append(failed, alloc)
		}
	}
	return failed
}

// reportFailures prints the last events and log lines of the failed tasks.
func (f *Follower) reportFailures(ctx context.Context, failed []*berthv1.Alloc) error {
	for i, alloc := range failed {
		if i == ShownFailures {
			f.Printf("  ... and %d more\n", len(failed)-i)
			break
		}
		f.Printf("\n  %s[%d] failed on %s", alloc.GetGroup(), alloc.GetIndex(), cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()))
		if r := alloc.GetStatusReason(); r != "" {
			f.Printf(": %s", ui.OneLine(r))
		}
		f.Printf("   (alloc %s)\n", ui.ShortID(alloc.GetId()))
		for _, t := range alloc.GetTasks() {
			if t.GetFailed() {
				printTaskEvents(f.App, t)
				PrintLastOutput(ctx, f.App, f.Client, alloc.GetId(), t.GetTask())
			}
		}
	}
	return f.reportStillRegistered("Failed")
}

func printTaskEvents(a *cli.App, t *berthv1.TaskState) {
	events := t.GetEvents()
	if len(events) > shownEvents {
		events = events[len(events)-shownEvents:]
	}
	a.Printf("  task %s, last events\n", t.GetTask())
	for _, e := range events {
		a.Printf("    %-9s  %s\n", ui.Ago(e.GetTime()), FormatEvent(e))
	}
}

// FormatEvent formats a task event, such as "exited with code 1: ...", without repeating details
// that the agent's message contains.
func FormatEvent(e *berthv1.TaskEvent) string {
	text, message := e.GetType(), ui.OneLine(e.GetMessage())
	// Agents of the first release write "ended by".
	hasStatus := strings.HasPrefix(message, "exit code") || strings.HasPrefix(message, "terminated by") || strings.HasPrefix(message, "ended by")
	switch {
	case e.GetOomKilled() && !strings.Contains(message, "memory"):
		text += ", out of memory"
	case hasStatus:
	case e.GetSignal() != 0:
		text += fmt.Sprintf(" by signal %d", e.GetSignal())
	case e.GetExitCode() != 0:
		text += fmt.Sprintf(" with code %d", e.GetExitCode())
	}
	if message != "" {
		text += ": " + message
	}
	return text
}

// PrintLastOutput prints the result of lastOutput.
func PrintLastOutput(ctx context.Context, a *cli.App, c *client.Client, allocID, task string) {
	for _, line := range lastOutput(ctx, c, allocID, task) {
		a.Printf("%s\n", line)
	}
}

// lastOutput returns a heading and the last lines of a task's stderr, or of its stdout if stderr is
// empty. Read errors are ignored.
func lastOutput(ctx context.Context, c *client.Client, allocID, task string) []string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for _, stream := range []string{"stderr", "stdout"} {
		var b strings.Builder
		req := &berthv1.LogsRequest{AllocId: allocID, Task: task, Stream: stream, TailLines: shownLogLines}
		err := c.FollowLogs(ctx, req, func(f *berthv1.LogFrame) error { b.Write(f.GetData()); return nil })
		text := strings.TrimRight(b.String(), "\n ")
		if err != nil || text == "" {
			continue
		}
		lines := strings.Split(text, "\n")
		lines = lines[max(0, len(lines)-shownLogLines):]
		for i, l := range lines {
			lines[i] = "    " + ui.Truncate(ui.OneLine(l), shownLineLength)
		}
		return append([]string{"  " + stream + ", last lines"}, lines...)
	}
	return nil
}

// formatRestart describes a task's latest restart and its cause.
func formatRestart(alloc *berthv1.Alloc, t *berthv1.TaskState) string {
	events := slices.Clone(t.GetEvents())
	slices.Reverse(events)
	for _, e := range events {
		if e.GetType() == "exited" || e.GetType() == "setup failed" || e.GetExitCode() != 0 || e.GetSignal() != 0 {
			return fmt.Sprintf("%s[%d] on %s: %s %s; restart %d", alloc.GetGroup(), alloc.GetIndex(),
				cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), t.GetTask(), FormatEvent(e), t.GetRestarts())
		}
	}
	return ""
}

// WatchStop waits until all allocations of a job have stopped.
func WatchStop(ctx context.Context, a *cli.App, c *client.Client, job string, purge bool, retention time.Duration) error {
	p := a.NewProgress()
	total := -1
	err := watchAllocs(ctx, c, job, func(allocs []*berthv1.Alloc) bool {
		live := 0
		for _, alloc := range allocs {
			if alloc.GetStatus() == berthv1.Alloc_running || alloc.GetStatus() == berthv1.Alloc_pending {
				live++
			}
		}
		if total < 0 {
			total = live
		}
		if total > 0 {
			p.Update([]ui.Stage{{Label: "stopped", Done: max(total-live, 0), Total: total}})
		}
		return live == 0
	})
	if ctx.Err() != nil {
		a.Suggestf(c.Namespace(), "Stopped watching; the job is still stopping. For details, run: %s %s\n", problem.Command("berth job status"), job)
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	}
	if err != nil {
		return err
	}
	if retention > 0 {
		a.Suggestf(c.Namespace(), "Stopped job %s. Its disks are kept for %s. Restore it with: %s %s\n", job, ui.Age(retention), problem.Command("berth recycle restore"), job)
		return nil
	}
	if purge {
		a.Printf("Stopped and purged job %s.\n", job)
		return nil
	}
	a.Suggestf(c.Namespace(), "Stopped job %s. Start it again with: %s %s\n", job, problem.Command("berth job start"), job)
	return nil
}

// watchAllocs calls onChange with a job's allocations after every change, until onChange returns
// true.
func watchAllocs(ctx context.Context, c *client.Client, job string, onChange func([]*berthv1.Alloc) bool) error {
	return cli.Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		allocs, err := cli.Collect(func(token string) ([]*berthv1.Alloc, string, error) {
			req, options := &berthv1.ListAllocsRequest{Job: job, PageToken: token}, []grpc.CallOption(nil)
			if token == "" {
				req.Index, req.Wait, options = index, wait, []grpc.CallOption{header}
			}
			r, err := c.Allocs.ListAllocs(ctx, req, options...)
			return r.GetAllocs(), r.GetNextPageToken(), err
		})
		if err != nil {
			return false, err
		}
		return onChange(allocs), nil
	})
}
