package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// drainWatch reports the progress of a drain: one line for each allocation that leaves, and one
// whenever a group's reason for waiting changes.
type drainWatch struct {
	*app
	client       *client.Client
	quiet        bool
	began        time.Time
	remaining    map[string]*berthv1.Alloc          // allocations on the node, by ID
	pollDeadline time.Time                          // deadline of the current poll for finding replacements
	printed      map[string]bool                    // waiting reasons already printed
	jobs         map[string]*berthv1.Job            // by namespace and name
	disks        *berthv1.ListRetainedDisksResponse // unused disks on the node
	tally        struct{ moved, stopped, finished, lost, unplaced int }
}

// drainPollInterval bounds the time between polls, because the node and its jobs can change while
// its allocations do not.
const drainPollInterval = 2 * time.Second

func (w *drainWatch) progressf(format string, args ...any) {
	if !w.quiet {
		w.Printf(format, args...)
	}
}

// begin records the node's allocations.
func (w *drainWatch) begin(ctx context.Context, n *berthv1.Node) error {
	w.began = time.Now()
	allocs, _, err := w.allocs(ctx, n, 0)
	for _, a := range allocs {
		if !a.Terminal() {
			w.remaining[a.GetId()] = a
		}
	}
	return err
}

// run watches until the drain completes or is cancelled, and returns the node's final state.
func (w *drainWatch) run(ctx context.Context, n *berthv1.Node) (*berthv1.Node, error) {
	name := cli.NodeLabel(n.GetName(), n.GetId())
	if n.GetDrain() == nil {
		return n, problem.New(problem.Conflict, name, "the node is not draining").WithRemedy("start a drain with: berth node drain %s", name)
	}
	w.progressf("Draining %s, %s: %s\n", name, formatDeadline(n.GetDrain(), time.Now()), ui.Count(len(w.remaining), "allocation"))
	var index uint64
	for {
		allocs, next, err := w.allocs(ctx, n, index)
		index = next
		if err == nil {
			err = w.reportDepartures(ctx, n, allocs)
		}
		var current *berthv1.Node
		if err == nil {
			current, err = w.client.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: n.GetId()})
		}
		if ctx.Err() != nil {
			w.progressf("Stopped watching; the drain continues. Watch it again with: berth node drain -monitor %s\n", name)
			return nil, &cli.ExitStatus{Code: cli.ExitInterrupted}
		}
		if err != nil {
			return nil, err
		}
		n = current
		switch {
		case n.GetDrain() == nil:
			return n, problem.New(problem.Conflict, name, "the drain was cancelled with %s left on the node", ui.Count(len(w.remaining), "allocation"))
		case n.GetDrain().GetDoneTime() != nil:
			err := w.finish(ctx, n)
			if unsafe := w.awaitCeph(ctx, n); unsafe != nil {
				return n, unsafe
			}
			return n, err
		case w.isStranded(allocs):
			w.progressf("%s is not drained: it holds the disks of instances that fit on no other node. The drain continues.\n", name)
			return n, &cli.ExitStatus{Code: cli.ExitNotPlaced}
		}
		if err := w.reportWaiting(ctx, n); err != nil {
			return nil, err
		}
	}
}

// allocs returns the node's allocations once they change after index, or after the poll interval.
func (w *drainWatch) allocs(ctx context.Context, n *berthv1.Node, index uint64) (all []*berthv1.Alloc, next uint64, err error) {
	all, err = cli.Collect(func(token string) ([]*berthv1.Alloc, string, error) {
		req := &berthv1.ListAllocsRequest{Namespace: "*", NodeId: n.GetId(), PageToken: token}
		if token == "" && index > 0 {
			req.Index, req.Wait = index, durationpb.New(drainPollInterval)
		}
		var header metadata.MD
		r, err := w.client.Allocs.ListAllocs(ctx, req, grpc.Header(&header))
		if token == "" {
			next = client.FreshnessOf(header).Index
		}
		return r.GetAllocs(), r.GetNextPageToken(), err
	})
	return all, next, err
}

// reportDepartures reports the allocations that have left since the last poll.
func (w *drainWatch) reportDepartures(ctx context.Context, n *berthv1.Node, allocs []*berthv1.Alloc) error {
	w.pollDeadline = time.Now().Add(drainPollInterval)
	if err := w.awaitDisks(ctx, n, allocs); err != nil {
		return err
	}
	current := map[string]*berthv1.Alloc{}
	for _, a := range allocs {
		current[a.GetId()] = a
	}
	for _, id := range slices.Sorted(maps.Keys(w.remaining)) {
		a := current[id]
		if a != nil && (!a.Terminal() || w.isCopying(a)) {
			w.remaining[id] = a
			continue
		}
		if a == nil { // already garbage-collected
			a = w.remaining[id]
		}
		delete(w.remaining, id)
		if err := w.reportDeparture(ctx, a); err != nil {
			return err
		}
	}
	for id, a := range current { // placed just before the drain started
		if !a.Terminal() {
			w.remaining[id] = a
		}
	}
	return nil
}

// reportDeparture reports the outcome for an allocation that has left the node.
func (w *drainWatch) reportDeparture(ctx context.Context, a *berthv1.Alloc) error {
	outcome, detail := "stopped", ""
	job, err := w.job(ctx, a)
	if err != nil {
		return err
	}
	next, err := w.successor(ctx, a)
	switch {
	case err != nil:
		return err
	case next != nil:
		outcome, detail = "moved", fmt.Sprintf("to %s as %s", cli.NodeLabel(next.GetNodeName(), next.GetNodeId()), ui.ShortID(next.GetId()))
		if a.MovedTo() != "" {
			detail += ", live"
		} else if cause := a.GetNotMigratedReason(); cause != "" {
			detail += ", restarted: " + ui.OneLine(cause)
		}
		w.tally.moved++
	case a.GetStatus() == berthv1.Alloc_lost:
		outcome, detail = "lost", cmp.Or(ui.OneLine(a.GetStatusReason()), "the node is unreachable")
		w.tally.lost++
	case a.Wanted() || a.TimedOut():
		outcome, detail = "finished", cli.AllocStatusText(a)
		w.tally.finished++
	case job.GetType() == berthv1.Job_service || job.GetType() == berthv1.Job_batch:
		detail = w.formatUnreplaced(a)
		w.tally.unplaced++
	default:
		w.tally.stopped++
	}
	w.progressf("  %-8s %-30s  %s  %s\n", outcome, a.Name()+" "+ui.ShortID(a.GetId()), ui.Seconds(time.Since(w.began)), detail)
	return nil
}

// successor returns the allocation that replaces a, or nil.
func (w *drainWatch) successor(ctx context.Context, a *berthv1.Alloc) (*berthv1.Alloc, error) {
	for { // the replacement may be placed shortly after a stops
		if id := cmp.Or(a.MovedTo(), a.GetNextAlloc()); id != "" {
			next, err := w.client.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
			if problem.Is(err, problem.NotFound) {
				return nil, nil
			}
			return next, err
		}
		timeout := time.Until(w.pollDeadline)
		if a.Wanted() || timeout <= 0 {
			return nil, nil
		}
		current, err := w.client.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: a.GetId(), Index: a.GetModifyRevision(), Wait: durationpb.New(timeout)})
		if err != nil {
			if problem.Is(err, problem.NotFound) {
				return nil, nil
			}
			return nil, err
		}
		a = current
	}
}

func (w *drainWatch) job(ctx context.Context, a *berthv1.Alloc) (*berthv1.Job, error) {
	key := a.GetNamespace() + "/" + a.GetJob()
	if w.jobs[key] == nil {
		job, err := w.client.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: a.GetNamespace(), Job: a.GetJob()})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return nil, err
		}
		w.jobs[key] = job
	}
	return w.jobs[key], nil
}

// reportWaiting prints each new reason for which the remaining allocations wait.
func (w *drainWatch) reportWaiting(ctx context.Context, n *berthv1.Node) error {
	if w.quiet {
		return nil
	}
	byGroup := map[string][]*berthv1.Alloc{}
	for _, id := range slices.Sorted(maps.Keys(w.remaining)) {
		a := w.remaining[id]
		key := a.GetNamespace() + "/" + a.GetJob() + "/" + a.GetGroup()
		byGroup[key] = append(byGroup[key], a)
	}
	hasNonSystem := false
	for _, key := range slices.Sorted(maps.Keys(byGroup)) {
		job, err := w.job(ctx, byGroup[key][0])
		if err != nil {
			return err
		}
		hasNonSystem = hasNonSystem || job.GetType() != berthv1.Job_system
	}
	for _, key := range slices.Sorted(maps.Keys(byGroup)) {
		reason, explanation, err := w.waitReason(ctx, n, byGroup[key], hasNonSystem)
		if err != nil {
			return err
		}
		if reason == "" || w.printed[key+reason] {
			continue
		}
		w.printed[key+reason] = true
		w.progressf("  %-8s %s of %s: %s\n", "waiting", ui.Count(len(byGroup[key]), "instance"), strings.TrimPrefix(key, "default/"), reason)
		if explanation != nil {
			w.PrintExplanation(explanation)
		}
	}
	return nil
}

// waitReason returns why a group's instances remain on the node, or "" if there is nothing to
// report.
func (w *drainWatch) waitReason(ctx context.Context, n *berthv1.Node, allocs []*berthv1.Alloc, hasNonSystem bool) (string, *berthv1.Explanation, error) {
	if !slices.ContainsFunc(allocs, (*berthv1.Alloc).Wanted) {
		return "", nil, nil // already stopping
	}
	job, err := w.job(ctx, allocs[0])
	if err != nil {
		return "", nil, err
	}
	switch job.GetType() {
	case berthv1.Job_system:
		switch {
		case n.GetDrain().GetIgnoreSystem():
			return "", nil, nil
		case hasNonSystem:
			return "system jobs stop last", nil, nil
		}
		return "", nil, nil
	case berthv1.Job_batch, berthv1.Job_sysbatch:
		return "running to completion, " + formatDeadline(n.GetDrain(), n.GetDrain().GetStartTime().AsTime()), nil, nil
	}
	if description, err := w.describeMigrations(ctx, allocs); description != "" || err != nil {
		return description, nil, err
	}
	if blocker := migrationBlocker(allocs); blocker != "" {
		return blocker + "; " + formatDeadline(n.GetDrain(), n.GetDrain().GetStartTime().AsTime()), nil, nil
	}
	s, err := w.client.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: allocs[0].GetNamespace(), Job: allocs[0].GetJob()})
	if err != nil {
		if problem.Is(err, problem.NotFound) {
			return "", nil, nil
		}
		return "", nil, err
	}
	if e := s.GetEvaluation(); e.GetStatus() == berthv1.Evaluation_blocked {
		for _, g := range e.GetGroups() {
			if g.GetGroup() == allocs[0].GetGroup() && g.GetExplanation() != nil {
				if slices.ContainsFunc(g.GetExplanation().GetFailed(), func(f *berthv1.FailedCheck) bool { return f.GetCheck() == "quota" }) {
					return "the replacement exceeds the namespace's quota", g.GetExplanation(), nil
				}
				return "the replacement cannot be placed yet", g.GetExplanation(), nil
			}
		}
	}
	if !slices.ContainsFunc(allocs, func(a *berthv1.Alloc) bool {
		return a.Wanted() && !a.GetStandby() && a.GetStatus() == berthv1.Alloc_running
	}) {
		return "", nil, nil
	}
	return "disruption budget, " + formatBudget(job, allocs[0].GetGroup()), nil, nil
}

// describeMigrations describes the live migrations in progress, or returns "".
func (w *drainWatch) describeMigrations(ctx context.Context, allocs []*berthv1.Alloc) (string, error) {
	all, err := client.All(ctx, w.client.Allocs.ListAllocs, &berthv1.ListAllocsRequest{Namespace: allocs[0].GetNamespace(), Job: allocs[0].GetJob()}, (*berthv1.ListAllocsResponse).GetAllocs)
	if err != nil {
		return "", err
	}
	var targets []string
	for _, a := range all {
		if a.Awaits() && slices.ContainsFunc(allocs, func(old *berthv1.Alloc) bool { return old.GetId() == a.GetPreviousAlloc() }) {
			targets = append(targets, cli.NodeLabel(a.GetNodeName(), a.GetNodeId()))
		}
	}
	if len(targets) == 0 {
		return "", nil
	}
	slices.Sort(targets)
	return "live-migrating to " + strings.Join(slices.Compact(targets), ", "), nil
}

// migrationBlocker returns why a VM cannot be live-migrated, or "".
func migrationBlocker(allocs []*berthv1.Alloc) string {
	for _, a := range allocs {
		for _, t := range a.GetTasks() {
			if blocker := t.GetStays(); blocker != nil && a.Wanted() {
				return cli.FormatMigrationBlocker(blocker)
			}
		}
	}
	return ""
}

// formatBudget describes a group's disruption budget.
func formatBudget(job *berthv1.Job, group string) string {
	for _, g := range job.GetGroups() {
		switch {
		case g.GetName() != group:
		case g.GetStateful() != nil:
			return "one instance at a time"
		case g.GetDisruption() == nil:
			return "at most 25% unavailable"
		case g.GetDisruption().GetMaxUnavailable() == "0":
			return "no instance may be unavailable (max_unavailable = 0)"
		default:
			return "at most " + cmp.Or(g.GetDisruption().GetMaxUnavailable(), "100%") + " unavailable (max_unavailable)"
		}
	}
	return "limit unknown"
}

// finish polls once more and prints a summary.
func (w *drainWatch) finish(ctx context.Context, n *berthv1.Node) error {
	allocs, _, err := w.allocs(ctx, n, 0) // the last ones may have just left
	if err == nil {
		err = w.reportDepartures(ctx, n, allocs)
	}
	if err != nil {
		return err
	}
	var parts []string
	for _, p := range []struct {
		n     int
		label string
	}{{w.tally.moved, "moved"}, {w.tally.unplaced, "stopped without a replacement"}, {w.tally.finished, "finished"}, {w.tally.stopped, "stopped"}, {w.tally.lost, "lost"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.label))
		}
	}
	if n := len(w.remaining); n > 0 {
		parts = append(parts, fmt.Sprintf("%d remaining", n))
	}
	w.progressf("Drained %s in %s: %s.\n", cli.NodeLabel(n.GetName(), n.GetId()), ui.Seconds(time.Since(w.began)), cmp.Or(strings.Join(parts, ", "), "no allocations"))
	w.noteRemainingData(ctx, n)
	if w.tally.unplaced > 0 {
		return &cli.ExitStatus{Code: cli.ExitNotPlaced}
	}
	return nil
}
