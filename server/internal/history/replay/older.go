package replay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// The journal can begin before its trace, because df3de830 recorded none, or because the size limit has deleted it.
// The trace of that time is derived from finished jobs, usage and events.

// origin is where a replay can start.
type origin struct {
	time int64
	// usage is the baseline of usage to read from, or nil if the trace covers the period.
	usage *journal.Baseline
}

func olderStart(j *journal.Journal, first journal.Baseline, since int64) (origin, error) {
	all, err := j.Baselines(journal.Changes)
	all = slices.DeleteFunc(all, func(b journal.Baseline) bool { return b.Revision >= first.Revision })
	if err != nil || len(all) == 0 {
		return origin{time: first.Time}, err
	}
	status := j.Status()
	start := max(all[0].Time, status.Start(journal.Jobs).UnixNano(), status.Start(journal.Specs).UnixNano(), status.Start(journal.Events).UnixNano())
	if max(since, start) >= first.Time {
		return origin{time: first.Time}, nil
	}
	return origin{start, &all[lastBefore(all, max(since, start))]}, nil
}

// derived is a record of the derived trace.
type derived struct {
	time   int64
	record *berthv1.SchedulingTrace
}

// older derives a trace.
type older struct {
	records []derived
	// jobs has the runs of each job, oldest first.
	jobs       map[jobKey][]*olderRun
	nodeEvents []olderEvent
	runs       int
	lastHash   uint64
	// unknown has the jobs that held resources and whose spec is missing.
	unknown map[jobKey]bool
}

type olderEvent struct {
	time         int64
	name, action string
}

// readOlder applies the trace that it derives from a baseline of usage until the first baseline of the trace.
func (w *workload) readOlder(ctx context.Context, j *journal.Journal, from, first journal.Baseline) error {
	final, err := readBaseline(ctx, j, first)
	if err != nil {
		return err
	}
	o := &older{jobs: map[jobKey][]*olderRun{}, unknown: map[jobKey]bool{}}
	scan := func(s journal.Stream, after, last uint64, visit func(journal.Record)) {
		if err != nil {
			return
		}
		err = j.Scan(ctx, s, journal.ID{Revision: after + 1}, func(r journal.Record) bool {
			if r.Revision <= last {
				visit(r)
			}
			return r.Revision <= last && !o.tooLarge()
		})
	}
	scan(journal.Jobs, from.Revision, first.Revision, func(r journal.Record) {
		if spec, found, _ := j.Get(journal.Specs, r.ID); found { // a missing spec is reported below
			o.addFinished(r, decode[berthv1.FinishedJob](r), decode[berthv1.Job](spec))
		}
	})
	each(final.GetJobs(), func(s *berthv1.SchedulingTrace_Submission) { o.addRun(s, first.Revision) })
	scan(journal.Events, from.Revision, first.Revision, func(r journal.Record) { o.addEvent(r, decode[berthv1.HistoryEvent](r)) })
	scan(journal.Baselines, from.Revision-1, from.Revision, o.addHoldings)
	scan(journal.Changes, from.Revision, first.Revision, o.addHoldings)
	if err != nil {
		return err
	} else if o.tooLarge() {
		return errTooLarge()
	}
	missingNodes := o.addNodes(final.GetPut())
	slices.SortStableFunc(o.records, func(a, b derived) int { return cmp.Compare(a.time, b.time) })
	for _, d := range o.records {
		if d.time < w.until && !w.tooLarge() {
			w.apply(d.time, d.record)
		}
	}
	if w.tooLarge() {
		return errTooLarge()
	}
	w.warnings = append(w.warnings, fmt.Sprintf("Until %s, the history lacks details. The replay uses the quotas, weights and hardware of that time, "+
		"infers the instances of each job from its total use, and omits the waits of services.", timeOf(first.Time).UTC().Format(time.RFC3339)))
	w.warnOf(len(o.unknown), "Jobs that are left out, because the history lacks their specs: %d.")
	w.warnOf(missingNodes, "Removed nodes that are left out, because the history lacks their hardware: %d.")
	return nil
}

func (o *older) tooLarge() bool {
	return o.runs > maxJobs || o.lastHash > maxInstances || len(o.records) > 2*maxInstances
}

func (o *older) add(t int64, record *berthv1.SchedulingTrace) {
	o.records = append(o.records, derived{t, record})
}

func (o *older) addFinished(r journal.Record, f *berthv1.FinishedJob, job *berthv1.Job) {
	if job.IsParent() {
		return
	}
	spec := recorder.PlacementSpec(job)
	spec.Status, spec.NamespaceId = berthv1.Job_pending, f.GetNamespaceId()
	end := &berthv1.Job{Namespace: f.GetNamespace(), Name: f.GetName(), Status: berthv1.Job_dead, Stopped: f.GetResult() == recorder.Stopped}
	o.addRun(&berthv1.SchedulingTrace_Submission{Job: spec, User: f.GetUser()}, r.Revision)
	o.add(r.Time, &berthv1.SchedulingTrace{Jobs: []*berthv1.SchedulingTrace_Submission{{Job: end}}})
}

func (o *older) addEvent(r journal.Record, e *berthv1.HistoryEvent) {
	switch action, run := e.GetAction(), o.runAt(jobKey{e.GetNamespace(), e.GetName()}, r.Revision); {
	case e.GetKind() == recorder.KindNode:
		o.nodeEvents = append(o.nodeEvents, olderEvent{r.Time, e.GetName(), action})
	case e.GetKind() != recorder.KindJob || run == nil:
	case action == "preempted" || action == "lost":
		allocs := slices.DeleteFunc(e.GetRelated(), func(name string) bool { return !strings.HasPrefix(name, recorder.KindAlloc+"/") })
		run.interruptions = append(run.interruptions, slices.Repeat([]uint64{r.Revision}, max(1, len(allocs)))...)
	case action == "placed":
		run.placements = append(run.placements, r.Revision)
	}
}

// addNodes adds the settings. It follows the events of the nodes backward from their final state, and returns the
// number of nodes of which no namesake remains.
func (o *older) addNodes(final *settings) (missing int) {
	known, current := map[string]*berthv1.Node{}, map[string]*berthv1.Node{}
	for _, n := range final.GetNodes() {
		known[n.GetName()], current[n.GetName()] = n, n
	}
	var changes []derived
	for _, e := range slices.Backward(o.nodeEvents) {
		after := current[e.name]
		switch {
		case e.action == "deleted" && known[e.name] == nil:
			missing++
		case e.action == "deleted":
			current[e.name] = inService(known[e.name])
			changes = append(changes, derived{e.time, &berthv1.SchedulingTrace{Deleted: &settings{Nodes: []*berthv1.Node{known[e.name]}}}})
		case after != nil:
			after = proto.CloneOf(after)
			if current[e.name] = nodeBefore(after, e.action); !proto.Equal(current[e.name], after) {
				changes = append(changes, derived{e.time, &berthv1.SchedulingTrace{Put: &settings{Nodes: []*berthv1.Node{after}}}})
			}
		}
	}
	initial := proto.CloneOf(final)
	initial.Nodes = nil
	for _, n := range final.GetNodes() {
		if before := current[n.GetName()]; before != nil && before.GetId() == n.GetId() {
			initial.Nodes = append(initial.Nodes, before)
		} else if known[n.GetName()] != n { // the events cannot tell it from its namesake
			initial.Nodes = append(initial.Nodes, n)
		}
	}
	slices.Reverse(changes)
	o.records = slices.Concat([]derived{{0, &berthv1.SchedulingTrace{Put: initial}}}, changes, o.records)
	return missing
}

// nodeBefore returns a node before an event, or nil if it did not exist. It also corrects the status of after.
func nodeBefore(after *berthv1.Node, action string) *berthv1.Node {
	before := proto.CloneOf(after)
	switch action {
	case "created":
		return nil
	case "ready":
		before.Status, after.Status = berthv1.Node_disconnected, berthv1.Node_ready // it accepts nothing, and loses nothing
	case "down", "disconnected":
		before.Status, after.Status = berthv1.Node_ready, berthv1.Node_Status(berthv1.Node_Status_value[action])
	case "ineligible", "draining":
		before.Eligibility, before.Drain = berthv1.Node_eligible, nil
	case "eligible":
		before.Eligibility = berthv1.Node_ineligible
	}
	return before
}
