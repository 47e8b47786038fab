package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxFollowedTasks limits the tasks whose output is streamed concurrently.
const MaxFollowedTasks = 100

var errAllocLost = errors.New("the allocation was lost")

// LogStreams merges the output of a job's tasks into the standard streams.
type LogStreams struct {
	*cli.App
	client   *client.Client
	job      *berthv1.Job
	selected *InstanceFlags
	req      *berthv1.LogsRequest // template for each stream
	prefixed bool
	OnlyNew  bool // skip the existing output of tasks that have already started

	started map[string]context.CancelCauseFunc // by allocation ID and task
	slots   chan struct{}
	wg      sync.WaitGroup
	writeMu sync.Mutex // serializes writes to Out and Err
	failed  atomic.Bool
}

// NewLogStreams returns the log streams of the selected instances of a job.
func NewLogStreams(a *cli.App, c *client.Client, job *berthv1.Job, selected *InstanceFlags, req *berthv1.LogsRequest) *LogStreams {
	tasks := 0
	for _, g := range job.GetGroups() {
		instances := int(groupCount(g))
		if onEveryNode(job) {
			instances = 2 // unknown, but usually several
		} else if selected.Index != nil {
			instances = 1
		}
		for _, t := range g.GetTasks() {
			if (selected.Group == "" || selected.Group == g.GetName()) && (req.GetTask() == "" || req.GetTask() == t.GetName()) {
				tasks += instances
			}
		}
	}
	return &LogStreams{App: a, client: c, job: job, selected: selected, req: req, prefixed: tasks != 1,
		started: map[string]context.CancelCauseFunc{}, slots: make(chan struct{}, MaxFollowedTasks)}
}

// Print prints the current output of one task after another.
func (l *LogStreams) Print(ctx context.Context) error {
	allocs, err := JobAllocs(ctx, l.client, l.job.GetNamespace(), l.job.GetName())
	if err != nil {
		return err
	}
	found := false
	for _, alloc := range l.selected.Filter(CurrentAllocs(l.job, allocs), l.req.GetTask()) {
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

// Follow streams current and future tasks until the job finishes or ctx is cancelled.
func (l *LogStreams) Follow(ctx context.Context) error {
	streamCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var past map[string]bool // allocations that were already terminal at the first observation
	err := WatchJob(ctx, l.client, l.job, func(s Observation) bool {
		if past == nil {
			past = map[string]bool{}
			for _, alloc := range s.Allocs {
				past[alloc.GetId()] = alloc.Terminal()
			}
			l.start(streamCtx, CurrentAllocs(l.job, s.Allocs), l.req.GetFromStart())
		}
		l.cancelLost(s.Allocs)
		// A task that starts later is shown from its first line.
		l.start(streamCtx, slices.DeleteFunc(s.Allocs, func(a *berthv1.Alloc) bool { return past[a.GetId()] }), true)
		return s.Status.GetJob().GetStatus() == berthv1.Job_dead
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
func (l *LogStreams) tasks(alloc *berthv1.Alloc) (names []string) {
	for _, t := range alloc.GetTasks() {
		if t.GetStartTime() != nil && (l.req.GetTask() == "" || l.req.GetTask() == t.GetTask()) {
			names = append(names, t.GetTask())
		}
	}
	return names
}

// start streams each selected task of allocs that is not yet streamed. The caller waits for l.wg.
func (l *LogStreams) start(ctx context.Context, allocs []*berthv1.Alloc, fromStart bool) {
	for _, alloc := range l.selected.Filter(allocs, "") {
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
func (l *LogStreams) cancelLost(allocs []*berthv1.Alloc) {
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
func (l *LogStreams) stream(ctx context.Context, alloc *berthv1.Alloc, task string, fromStart bool) {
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
func (l *LogStreams) copy(ctx context.Context, alloc *berthv1.Alloc, task, stream string, fromStart bool) {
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
	err := ReadLogs(ctx, l.client, req, l.OnlyNew, func(f *berthv1.LogFrame) error {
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
func (l *LogStreams) stderr() io.Writer { return ui.LockedWriter{Mutex: &l.writeMu, W: l.Err} }

// result returns an error if some output is missing.
func (l *LogStreams) result() error {
	if l.failed.Load() {
		return problem.New(problem.Unavailable, l.job.GetName(), "the output is incomplete")
	}
	return nil
}
