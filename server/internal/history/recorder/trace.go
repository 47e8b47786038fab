package recorder

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
)

// A baseline of the trace follows after baselineInterval, or after traceBytes plus eight times its own size.
const traceBytes = 4 << 20

// tracer records what the scheduler had and decided, for replays.
type tracer struct {
	grants   grants
	releases []*berthv1.SchedulingTrace_Releases

	baselineTime time.Time
	// bytesLeft is what may be recorded before the next baseline.
	bytesLeft int
}

func (t *tracer) reset() { t.grants, t.releases = grants{}, nil }

// changeAlloc follows an allocation from its placement until it ends or is lost.
func (t *tracer) changeAlloc(l *ledger, before, after *state.AllocRow) {
	held, holds := before.Exists() && !before.Terminal(), after.Exists() && !after.Terminal()
	if held && holds && (before.Assignment() == after.Assignment() || l.amountOf(before.Assignment()) == l.amountOf(after.Assignment())) {
		return
	}
	if held {
		cause := causeOf(after)
		i := slices.IndexFunc(t.releases, func(r *berthv1.SchedulingTrace_Releases) bool { return r.GetCause() == cause })
		if i < 0 {
			i, t.releases = len(t.releases), append(t.releases, &berthv1.SchedulingTrace_Releases{Cause: cause})
		}
		t.releases[i].Allocs = append(t.releases[i].Allocs, hashAlloc(before.ID()))
	}
	if holds && (held || !before.Exists()) { // not a lost one, which is stopped when its node returns
		t.grants.add(after, l.amountOf(after.Assignment()))
	}
}

// causeOf returns why an allocation no longer holds its previous grant.
func causeOf(row *state.AllocRow) berthv1.SchedulingTrace_Releases_Cause {
	switch {
	case !row.Exists():
		return berthv1.SchedulingTrace_Releases_stopped
	case !row.Terminal():
		return berthv1.SchedulingTrace_Releases_resized
	case row.Evicted():
		return berthv1.SchedulingTrace_Releases_preempted
	case row.Status() == berthv1.Alloc_lost:
		return berthv1.SchedulingTrace_Releases_displaced
	case row.Wanted():
		return berthv1.SchedulingTrace_Releases_exited
	}
	if a := row.Alloc(); a.GetMoved() || a.GetStopCause() == berthv1.Alloc_drain_deadline {
		return berthv1.SchedulingTrace_Releases_displaced
	}
	return berthv1.SchedulingTrace_Releases_stopped
}

// record adds the record of an entry, if it has changed anything, and a baseline if one is due.
func (t *tracer) record(b *batch, items []itemChange, baseline bool) {
	var jobs []*berthv1.SchedulingTrace_Submission
	var put, deleted settings
	for _, c := range items {
		switch before, after := both[*berthv1.Job](c); {
		case before != nil || after != nil:
			if changesDemand(before, after) {
				jobs = append(jobs, b.submission(cmp.Or(after, before), after == nil))
			}
		case c.after == nil:
			deleted.add(c.before)
		case isSetting(c.after) && (c.before == nil || !proto.Equal(placementFields(c.before), placementFields(c.after))):
			put.add(c.after)
		}
	}
	if len(jobs)+len(t.releases)+len(t.grants.all) > 0 || put.items != nil || deleted.items != nil {
		t.bytesLeft -= b.add(journal.Trace, &berthv1.SchedulingTrace{
			Put: put.items, Deleted: deleted.items, Jobs: jobs, Releases: t.releases, Grants: t.grants.describe(b.tx),
		})
	}
	if baseline || t.bytesLeft < 0 || b.time().Sub(t.baselineTime).Abs() >= baselineInterval {
		t.baselineTime, t.bytesLeft = b.time(), traceBytes+8*b.addTraceBaseline()
	}
}

// changesDemand reports whether a change of a job affects what it asks for. Either version may be nil.
func changesDemand(before, after *berthv1.Job) bool {
	wasDead := before.GetStatus() == berthv1.Job_dead
	switch {
	case cmp.Or(after, before).IsParent():
		return false
	case before == nil || after == nil:
		return !wasDead
	}
	sameCount := func(a, b *berthv1.Group) bool { return scheduler.GroupCount(a) == scheduler.GroupCount(b) }
	return before.GetVersion() != after.GetVersion() || before.GetStopped() != after.GetStopped() || wasDead != (after.GetStatus() == berthv1.Job_dead) ||
		before.GetHeld() != after.GetHeld() || !proto.Equal(before.GetBeginTime(), after.GetBeginTime()) ||
		!slices.EqualFunc(before.GetGroups(), after.GetGroups(), sameCount) || !slices.Equal(before.GetSlurm().GetCancelled(), after.GetSlurm().GetCancelled())
}

func (b *batch) submission(job *berthv1.Job, deleted bool) *berthv1.SchedulingTrace_Submission {
	if deleted || job.GetStatus() == berthv1.Job_dead {
		return &berthv1.SchedulingTrace_Submission{
			Job: &berthv1.Job{Namespace: job.GetNamespace(), Name: job.GetName(), Status: berthv1.Job_dead, Stopped: deleted || job.GetStopped()},
		}
	}
	spec := PlacementSpec(job)
	spec.NamespaceId = b.tx.NamespaceID(job.GetNamespace())
	return &berthv1.SchedulingTrace_Submission{Job: spec, User: &berthv1.Author{Id: b.ledger.submitter(b.tx, job).GetId()}}
}

// addTraceBaseline adds records whose merger is the whole state, and returns their size.
func (b *batch) addTraceBaseline() (size int) {
	var jobs []*berthv1.SchedulingTrace_Submission
	all := grants{baseline: true}
	for job := range b.tx.Jobs("", "") {
		if job.GetStatus() == berthv1.Job_dead || job.IsParent() {
			continue
		}
		jobs = append(jobs, b.submission(job, false))
		for row := range b.tx.AllocRowsByJob(job.GetNamespace(), job.GetName()) {
			if !row.Terminal() {
				all.add(row, b.ledger.amountOf(row.Assignment()))
			} else if row.Ended() && !row.Evicted() && runsToCompletion(job) && !ofEarlierRun(job, row) {
				all.add(row, amount{})
			}
		}
	}
	size = b.add(journal.TraceBaselines, &berthv1.SchedulingTrace{Put: SettingsOf(b.tx)})
	for part := range slices.Chunk(jobs, holdingsPerRecord) {
		size += b.add(journal.TraceBaselines, &berthv1.SchedulingTrace{Jobs: part})
	}
	for part := range slices.Chunk(all.describe(b.tx), holdingsPerRecord) {
		size += b.add(journal.TraceBaselines, &berthv1.SchedulingTrace{Grants: part})
	}
	return size
}
