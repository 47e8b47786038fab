package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxFollowedTasks limits the tasks whose output is streamed concurrently.
const maxFollowedTasks = 100

var errAllocLost = errors.New("the allocation was lost")

func (a *app) jobLogs() *cobra.Command {
	var selected instanceFlags
	var req berthv1.LogsRequest
	var cmd *cobra.Command
	cmd = a.Leaf("logs JOB [TASK]", "Print the output of a job's tasks",
		"Prints the last 10 KiB of each task's standard output and standard error, to the corresponding stream. If several tasks are selected, "+
			"each line starts with its instance and task. For a periodic or parameterized job, shows the latest run.\n"+
			fmt.Sprintf("With -f, also streams instances that start later, up to %d tasks at a time, until the job finishes. ", maxFollowedTasks)+
			"From feature level 4, an interrupted stream continues where it stopped if its node is reachable again within 5 minutes.",
		func(ctx context.Context, args []string) error {
			if req.GetTailLines() < 0 {
				return problem.New(problem.Invalid, "-tail", "the number of lines must not be negative")
			}
			if len(args) > 1 {
				req.Task = args[1]
			}
			c, err := a.API()
			if err != nil {
				return err
			}
			job, err := jobOrLatestRun(ctx, c, args[0])
			if err != nil {
				return err
			}
			if err := selected.check(job, req.GetTask()); err != nil {
				return err
			}
			logs := a.newLogStreams(c, job, &selected, &req)
			logs.onlyNew = cmd.Flags().Changed("tail") && req.GetTailLines() == 0
			if req.GetFollow() {
				return logs.follow(ctx)
			}
			return logs.print(ctx)
		})
	selected.register(cmd)
	cmd.Flags().BoolVarP(&req.Follow, "follow", "f", false, "stream new output")
	cmd.Flags().Int64Var(&req.TailLines, "tail", 0, "start `n` lines before the end of each stream; 0 prints no existing output")
	cmd.Flags().BoolVar(&req.FromStart, "all", false, "start at the oldest retained output")
	registerLogTimes(cmd, &req)
	cmd.MarkFlagsMutuallyExclusive("tail", "all")
	cmd.ValidArgsFunction = a.CompleteJobs
	return cmd
}

// jobOrLatestRun returns the named job or, if it is periodic or parameterized, its latest run.
func jobOrLatestRun(ctx context.Context, c *client.Client, name string) (*berthv1.Job, error) {
	s, err := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Job: name})
	if problem.Is(err, problem.NotFound) {
		if alloc, _ := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: name}); alloc != nil && len(name) >= 4 {
			return nil, problem.New(problem.NotFound, name, "this is an allocation, not a job").
				WithRemedy("use the job's name, %s, or a `berth alloc` command", alloc.GetJob())
		}
	}
	if err != nil || !s.GetJob().IsParent() {
		return s.GetJob(), err
	}
	if len(s.GetChildren()) == 0 {
		return nil, problem.New(problem.NotFound, name, "the job has no runs yet")
	}
	latest := slices.MaxFunc(s.GetChildren(), func(a, b *berthv1.JobSummary) int {
		return a.GetSubmitTime().AsTime().Compare(b.GetSubmitTime().AsTime())
	})
	return c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: s.GetJob().GetNamespace(), Job: latest.GetName()})
}

// logStreams merges the output of a job's tasks into the standard streams.
type logStreams struct {
	*app
	client   *client.Client
	job      *berthv1.Job
	selected *instanceFlags
	req      *berthv1.LogsRequest // template for each stream
	prefixed bool
	onlyNew  bool // skip the existing output of tasks that have already started

	started map[string]context.CancelCauseFunc // by allocation ID and task
	slots   chan struct{}
	wg      sync.WaitGroup
	writeMu sync.Mutex // serializes writes to Out and Err
	failed  atomic.Bool
}

func (a *app) newLogStreams(c *client.Client, job *berthv1.Job, selected *instanceFlags, req *berthv1.LogsRequest) *logStreams {
	tasks := 0
	for _, g := range job.GetGroups() {
		instances := int(groupCount(g))
		if onEveryNode(job) {
			instances = 2 // unknown, but usually several
		} else if selected.index != nil {
			instances = 1
		}
		for _, t := range g.GetTasks() {
			if (selected.group == "" || selected.group == g.GetName()) && (req.GetTask() == "" || req.GetTask() == t.GetName()) {
				tasks += instances
			}
		}
	}
	return &logStreams{app: a, client: c, job: job, selected: selected, req: req, prefixed: tasks != 1,
		started: map[string]context.CancelCauseFunc{}, slots: make(chan struct{}, maxFollowedTasks)}
}

// print prints the current output of one task after another.
func (l *logStreams) print(ctx context.Context) error {
	allocs, err := jobAllocs(ctx, l.client, l.job.GetNamespace(), l.job.GetName())
	if err != nil {
		return err
	}
	found := false
	for _, alloc := range l.selected.filter(currentAllocs(l.job, allocs), l.req.GetTask()) {
		for _, task := range l.tasks(alloc) {
			found = true
			l.copy(ctx, alloc, task, "stdout", l.req.GetFromStart())
			l.copy(ctx, alloc, task, "stderr", l.req.GetFromStart())
		}
	}
	switch {
	case !found:
		return problem.New(problem.NotFound, l.job.GetName(), "no matching task has started").WithRemedy("for details, run: %s %s", problem.Command("berth job status"), l.job.GetName())
	case ctx.Err() != nil:
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	}
	return l.result()
}

// follow streams current and future tasks until the job finishes or ctx is cancelled.
func (l *logStreams) follow(ctx context.Context) error {
	streamCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var past map[string]bool // allocations that were already terminal at the first observation
	err := watchJob(ctx, l.client, l.job, func(s observation) bool {
		if past == nil {
			past = map[string]bool{}
			for _, alloc := range s.allocs {
				past[alloc.GetId()] = alloc.Terminal()
			}
			l.start(streamCtx, currentAllocs(l.job, s.allocs), l.req.GetFromStart())
		}
		l.cancelLost(s.allocs)
		// A task that starts later is shown from its first line.
		l.start(streamCtx, slices.DeleteFunc(s.allocs, func(a *berthv1.Alloc) bool { return past[a.GetId()] }), true)
		return s.status.GetJob().GetStatus() == berthv1.Job_dead
	})
	if err != nil {
		cancel()
	}
	l.wg.Wait()
	if ctx.Err() != nil {
		return nil // Ctrl-C is the normal way to stop following
	}
	if err != nil {
		return err
	}
	return l.result()
}

// tasks returns the selected tasks of alloc that have started, and so may have output.
func (l *logStreams) tasks(alloc *berthv1.Alloc) (names []string) {
	for _, t := range alloc.GetTasks() {
		if t.GetStartTime() != nil && (l.req.GetTask() == "" || l.req.GetTask() == t.GetTask()) {
			names = append(names, t.GetTask())
		}
	}
	return names
}

// start streams each selected task of allocs that is not yet streamed. The caller waits for l.wg.
func (l *logStreams) start(ctx context.Context, allocs []*berthv1.Alloc, fromStart bool) {
	for _, alloc := range l.selected.filter(allocs, "") {
		for _, task := range l.tasks(alloc) {
			key := alloc.GetId() + "/" + task
			if l.started[key] != nil {
				continue
			}
			ctx, cancel := context.WithCancelCause(ctx)
			l.started[key] = cancel
			l.wg.Go(func() { l.stream(ctx, alloc, task, fromStart) })
		}
	}
}

// cancelLost cancels the streams of lost allocations, whose agents will never close them. An allocation
// that is stopped while its node is down counts as lost.
func (l *logStreams) cancelLost(allocs []*berthv1.Alloc) {
	for _, alloc := range allocs {
		lost := alloc.GetStatus() == berthv1.Alloc_lost || alloc.GetStatus() == berthv1.Alloc_unknown && !alloc.Wanted()
		for _, t := range alloc.GetTasks() {
			if cancel := l.started[alloc.GetId()+"/"+t.GetTask()]; cancel != nil && lost {
				cancel(errAllocLost)
			}
		}
	}
}

// stream copies both streams of a task concurrently, once a slot is free.
func (l *logStreams) stream(ctx context.Context, alloc *berthv1.Alloc, task string, fromStart bool) {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		return
	}
	var stderr sync.WaitGroup
	stderr.Go(func() { l.copy(ctx, alloc, task, "stderr", fromStart) })
	l.copy(ctx, alloc, task, "stdout", fromStart)
	stderr.Wait()
}

// copy copies one stream of a task. A failure is a warning, so that other tasks are still shown.
func (l *logStreams) copy(ctx context.Context, alloc *berthv1.Alloc, task, stream string, fromStart bool) {
	name := fmt.Sprintf("%s[%d]/%s", alloc.GetGroup(), alloc.GetIndex(), task)
	if onEveryNode(l.job) {
		name = fmt.Sprintf("%s@%s/%s", alloc.GetGroup(), cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), task)
	}
	var out io.Writer = ui.LockedWriter{Mutex: &l.writeMu, W: l.Out}
	if stream == "stderr" {
		out = l.stderr()
	}
	if l.prefixed {
		lines := ui.NewPrefixWriter(out, ui.OneLine(name)+" | ")
		defer lines.Flush()
		out = lines
	}
	req := proto.CloneOf(l.req)
	req.AllocId, req.Task, req.Stream, req.FromStart = alloc.GetId(), task, stream, fromStart
	err := readLogs(ctx, l.client, req, l.onlyNew, func(f *berthv1.LogFrame) error {
		if f.GetNotice() != "" {
			fmt.Fprintf(l.stderr(), "[%s: %s]\n", name, ui.OneLine(f.GetNotice()))
		}
		_, err := out.Write(f.GetData())
		return err
	})
	if err != nil && errors.Is(context.Cause(ctx), errAllocLost) { // no failure: a replacement repeats the work
		fmt.Fprintf(l.stderr(), "Warning: the %s of %s may be incomplete, because its node is down\n", stream, name)
	} else if err != nil && ctx.Err() == nil {
		l.failed.Store(true)
		fmt.Fprintf(l.stderr(), "Warning: cannot read the %s of %s: %s\n", stream, name, ui.OneLine(problem.From(err).Error()))
	}
}

// stderr returns standard error for use while streams are active.
func (l *logStreams) stderr() io.Writer { return ui.LockedWriter{Mutex: &l.writeMu, W: l.Err} }

// result returns an error if some output is missing.
func (l *logStreams) result() error {
	if l.failed.Load() {
		return problem.New(problem.Unavailable, l.job.GetName(), "the output is incomplete")
	}
	return nil
}
