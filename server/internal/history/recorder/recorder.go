// Package recorder derives a server's history from the log entries that it applies: events, finished jobs, the
// resources that each object holds, and the trace of scheduling.
//
// Records are a function of the entry and the state, so all servers derive the same ones, and a replay of the log
// repeats them. Only baselines differ, which a server adds whenever earlier records may be missing, and the user of a
// batch job that was stopping when the server loaded a snapshot.
package recorder

import (
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
)

// Recorder implements fsm.Observer.
type Recorder struct {
	journal  *journal.Journal
	log      *slog.Logger
	finished chan struct{} // capacity 1

	revision uint64 // of the last entry
	restored bool   // no entry has been applied since a snapshot
	ledger   ledger
	items    itemChanges
	allocs   allocChanges
	tracer   tracer
}

// New returns a recorder that appends to j.
func New(j *journal.Journal, log *slog.Logger) *Recorder {
	return &Recorder{journal: j, log: log, finished: make(chan struct{}, 1)}
}

// Finished returns a channel that signals a new finished job.
func (r *Recorder) Finished() <-chan struct{} { return r.finished }

// Sync writes the records so far, before a snapshot lets Raft delete their entries.
func (r *Recorder) Sync() { _ = r.journal.Sync() } // the journal reports its failures

// Restored starts over from a state.
func (r *Recorder) Restored(view *state.View) {
	r.revision, r.restored = view.Revision(), true
	r.catch(func() { r.ledger.rebuild(view) })
}

// Changed notes a change of the entry that is being applied.
func (r *Recorder) Changed(c *state.Change) {
	if c.Table != state.TableAllocs {
		r.catch(func() {
			r.ledger.changeItem(c.Before(), c.Item())
			r.items.add(c)
		})
		return
	}
	before, after := c.Allocs()
	if before.Exists() && after.Exists() && after.Plain() && !after.Terminal() && after.Status() <= berthv1.Alloc_running &&
		before.Status() <= berthv1.Alloc_running && before.Wanted() == after.Wanted() && before.Assignment() == after.Assignment() {
		return // the most frequent change, from pending to running, is not recorded
	}
	r.catch(func() {
		r.ledger.changeAlloc(before, after)
		r.allocs.add(before, after)
		r.tracer.changeAlloc(&r.ledger, before, after)
	})
}

// Applied appends the records of an entry whose changes have been noted.
func (r *Recorder) Applied(tx *state.Tx, entry *berthv1.LogEntry) {
	b := &batch{tx: tx, entry: entry, ledger: &r.ledger}
	r.catch(func() {
		r.items.describe(b)
		r.allocs.describe(b)
		b.describeEntry()
	})
	baseline := r.journal.Lost() || r.restored
	r.catch(func() { r.ledger.record(b, baseline) })
	r.catch(func() { r.tracer.record(b, r.items.all, baseline) })
	r.tracer.reset()
	r.items.reset()
	r.allocs.reset()

	// Raft's own entries lie between two commands. After a snapshot, other commands may too.
	now := tx.Time().UnixNano()
	span := journal.Span{First: r.revision + 1, Last: tx.Revision(), FirstTime: now, LastTime: now}
	if r.restored && r.revision != r.journal.Newest() {
		span.First = tx.Revision()
	}
	if after := entry.GetHistoryNote().GetRestoredAfter(); after > 0 {
		span.First = min(span.First, after+1)
	}
	r.revision, r.restored = tx.Revision(), false
	r.journal.Append(journal.Entry{ClusterID: tx.ClusterID(), Span: span, Records: b.records})
	if b.numbers[journal.Jobs] > 0 {
		wake.Signal(r.finished)
	}
}

// catch keeps a bug in the history from stopping the state machine.
func (r *Recorder) catch(f func()) { _ = panics.Catch(r.log, panics.Controller, f) }

// batch collects the records of one log entry.
type batch struct {
	tx      *state.Tx
	entry   *berthv1.LogEntry
	ledger  *ledger
	records []journal.Record
	numbers [journal.TraceBaselines + 1]uint32 // of the next record, by stream
}

func (b *batch) time() time.Time { return b.tx.Time() }

// add appends a record, and returns its size. Its ID and time are not part of the message.
func (b *batch) add(s journal.Stream, m proto.Message) int {
	id := journal.ID{Revision: b.tx.Revision(), Number: b.numbers[s]}
	b.numbers[s]++
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic("recorder: cannot encode a record: " + err.Error()) // only invalid UTF-8 fails, which the state cannot hold
	}
	b.records = append(b.records, journal.Record{Stream: s, ID: id, Time: b.time().UnixNano(), Value: value})
	return len(value)
}
