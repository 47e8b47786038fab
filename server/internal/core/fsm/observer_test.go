package fsm

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// recorded is an FSM with a history.
type recorded struct {
	*FSM
	store   *state.Store
	journal *journal.Journal
}

func newRecorded(t *testing.T, path string) recorded {
	var errors bytes.Buffer
	log := slog.New(slog.NewTextHandler(&errors, nil))
	r := recorded{journal: journal.Open(journal.Config{Path: path, Log: log})}
	r.FSM, r.store = newTestFSM(t)
	r.Observe(recorder.New(r.journal, log))
	t.Cleanup(func() {
		if r.journal.Close(); errors.Len() > 0 {
			t.Error(errors.String())
		}
	})
	return r
}

func (r recorded) dump(t *testing.T, s journal.Stream) (all []string, records []journal.Record) {
	_ = r.journal.Sync()
	if err := r.journal.Scan(t.Context(), s, journal.ID{}, func(record journal.Record) bool {
		record.Value = slices.Clone(record.Value)
		all, records = append(all, fmt.Sprintf("%s %d %q", record.ID, record.Time, record.Value)), append(records, record)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return all, records
}

// A server that restarts from a snapshot and replays the log has the history of one that never stopped.
func TestHistoryIsDeterministic(t *testing.T) {
	for seed := range uint64(10) {
		log, rng, dir := randomLog(t, seed, 400), rand.New(rand.NewPCG(seed, 2)), t.TempDir()
		saveAt := 50 + rng.IntN(200)
		stopAt := saveAt + rng.IntN(2)*rng.IntN(100)
		steady, restarted := newRecorded(t, filepath.Join(dir, "1")), newRecorded(t, filepath.Join(dir, "2"))
		plain, plainStore := newTestFSM(t)
		var saved []byte
		for i, data := range log {
			steady.apply(uint64(2*i+2), data) // Raft's own entries have the other indexes
			plain.apply(uint64(2*i+2), data)
			if i <= stopAt {
				restarted.apply(uint64(2*i+2), data)
			}
			if i == saveAt {
				saved = snapshotOf(t, restarted.store)
			}
		}
		restarted.journal.Close()
		restarted = newRecorded(t, filepath.Join(dir, "2"))
		if err := restarted.Restore(io.NopCloser(bytes.NewReader(saved))); err != nil {
			t.Fatal(err)
		}
		for i := saveAt + 1; i < len(log); i++ {
			restarted.apply(uint64(2*i+2), log[i])
		}
		for _, s := range []journal.Stream{journal.Events, journal.Jobs, journal.Specs, journal.Changes} {
			want, _ := steady.dump(t, s)
			if got, _ := restarted.dump(t, s); !slices.Equal(got, want) || s == journal.Events && len(want) < 20 {
				t.Fatalf("seed %d: stream %d has %d records after a restart and %d without, or they differ", seed, s, len(got), len(want))
			}
		}
		if gaps := restarted.journal.Status().Spans.Gaps(); len(gaps) > 0 {
			t.Errorf("seed %d: a restart left the gaps %v", seed, gaps)
		}
		if !bytes.Equal(snapshotOf(t, steady.store), snapshotOf(t, plainStore)) {
			t.Fatalf("seed %d: the observer has changed the state", seed)
		}
		checkHoldings(t, steady)
	}
}

// checkHoldings compares the memory that the history charges last with that of the state's allocations.
func checkHoldings(t *testing.T, r recorded) {
	got, want := map[string]uint64{}, map[string]uint64{}
	_, records := r.dump(t, journal.Changes)
	for _, record := range records {
		var changed berthv1.Holdings
		proto.Unmarshal(record.Value, &changed)
		for _, h := range changed.GetHoldings() {
			got[h.GetNamespace()+"/"+h.GetName()] = h.GetMemoryMib()
		}
	}
	maps.DeleteFunc(got, func(_ string, mib uint64) bool { return mib == 0 })
	for a := range r.store.View().Allocs("") {
		for _, task := range a.GetAssignment().GetTasks() {
			for _, cell := range task.GetCells() {
				mib := cell.GetMemoryMib()
				for _, pages := range cell.GetHugepages() {
					mib += pages.GetCount() * pages.GetSizeKib() >> 10
				}
				if !a.Terminal() && mib > 0 {
					want[a.GetNamespace()+"/"+a.GetJob()] += mib
				}
			}
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the history charges %v, and the allocations hold %v", got, want)
	}
}
