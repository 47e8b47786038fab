package history

import (
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
)

// holder names an object that holds resources.
type holder struct{ namespace, kind, name string }

// tenure is a holding that is in effect.
type tenure struct {
	*berthv1.Holdings_Holding
	revision uint64
	since    int64
}

// sweep integrates holdings over a period. It replays the records in the order of the log, from the last baseline
// before the period, and keeps in memory only the objects that hold something.
type sweep struct {
	period
	now int64
	// charge is called for each interval of the period in which a holding was constant. The interval
	// ends at clock or at until, whichever is earlier.
	charge func(h *berthv1.Holdings_Holding, revision uint64, held time.Duration)

	clock int64 // never decreases
	open  map[holder]tenure
}

func (w *sweep) run(ctx context.Context, j *journal.Journal) error {
	baselines, err := j.Baselines(journal.Changes)
	if err != nil {
		return err
	}
	// The zero baseline stands for the start of the journal.
	baselines = append([]journal.Baseline{{}}, baselines...)
	first, last := 0, 0
	for i, b := range baselines {
		if w.advance(b.Time); b.Time == w.clock && b.Time <= w.since { // not if its clock was wrong
			first = i
		}
		if b.Time < w.until {
			last = i
		}
	}
	w.clock, w.open = 0, map[holder]tenure{}
	for i := first; i <= max(first, last); i++ {
		end := uint64(math.MaxUint64)
		if i+1 < len(baselines) {
			end = baselines[i+1].Revision
		}
		if err := w.replay(ctx, j, baselines[i], end); err != nil {
			return err
		}
	}
	w.clock = w.until
	w.closeAll()
	return nil
}

// replay applies a baseline, and the changes after it up to a revision.
func (w *sweep) replay(ctx context.Context, j *journal.Journal, b journal.Baseline, end uint64) error {
	w.advance(b.Time)
	w.closeAll()
	err := j.Scan(ctx, journal.Baselines, journal.ID{Revision: b.Revision}, func(r journal.Record) bool {
		return r.Revision == b.Revision && w.apply(r)
	})
	if err != nil {
		return err
	}
	return j.Scan(ctx, journal.Changes, journal.ID{Revision: b.Revision + 1}, func(r journal.Record) bool {
		return r.Revision <= end && w.apply(r) && w.clock < w.until
	})
}

// advance moves the clock to a record's time. A record from a leader whose clock was behind, or is still ahead, takes
// effect with the previous record, so that no time is charged twice.
func (w *sweep) advance(t int64) {
	if t <= w.now+int64(time.Minute) {
		w.clock = max(w.clock, t)
	}
}

func (w *sweep) apply(r journal.Record) bool {
	var record berthv1.Holdings
	_ = proto.Unmarshal(r.Value, &record) // the journal has verified the checksum
	w.advance(r.Time)
	for _, h := range record.GetHoldings() {
		key := holder{h.GetNamespace(), h.GetKind(), h.GetName()}
		if t, ok := w.open[key]; ok {
			w.close(t)
		}
		if h.GetCpuMilli()|h.GetMemoryMib()|h.GetGpuMilli()|h.GetStorageMib()|h.GetAddresses() == 0 {
			delete(w.open, key)
		} else {
			w.open[key] = tenure{h, r.Revision, w.clock}
		}
	}
	return true
}

func (w *sweep) close(t tenure) {
	if held := min(w.clock, w.until) - max(t.since, w.since); held > 0 {
		w.charge(t.Holdings_Holding, t.revision, time.Duration(held))
	}
}

func (w *sweep) closeAll() {
	for _, t := range w.open {
		w.close(t)
	}
	clear(w.open)
}
