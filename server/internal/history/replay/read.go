package replay

import (
	"context"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
)

// read returns the workload of a period, or of the part of it that the journal covers.
func read(ctx context.Context, j *journal.Journal, p period) (*workload, error) {
	baselines, err := j.Baselines(journal.Trace)
	if err != nil {
		return nil, err
	}
	if len(baselines) == 0 {
		return nil, problem.New(problem.NotFound, "", "this server has no history to replay yet").WithRemedy("try again after the next change to the cluster")
	}
	from, err := olderStart(j, baselines[0], p.since)
	if err != nil {
		return nil, err
	}
	if p.since = max(p.since, from.time); p.since >= p.until {
		return nil, problem.New(problem.Invalid, "until", "the period is empty, or ends before the history starts at %s", timeOf(from.time).UTC().Format(time.RFC3339)).
			WithRemedy("select a later or longer period")
	}
	w := newWorkload(p)
	if from.usage != nil {
		if err := w.readOlder(ctx, j, *from.usage, baselines[0]); err != nil {
			return nil, err
		}
	}
	for i := lastBefore(baselines, p.since); i < len(baselines) && baselines[i].Time < p.until; i++ {
		end := uint64(math.MaxUint64)
		if i+1 < len(baselines) {
			end = baselines[i+1].Revision
		}
		if err := w.readFrom(ctx, j, baselines[i], end); err != nil {
			return nil, err
		}
	}
	w.advance(p.until)
	return w, nil
}

// lastBefore returns the index of the last baseline that is not after a time, or 0.
func lastBefore(baselines []journal.Baseline, t int64) int {
	after := slices.IndexFunc(baselines, func(b journal.Baseline) bool { return b.Time > t })
	if after < 0 {
		return len(baselines) - 1
	}
	return max(0, after-1)
}

// readFrom applies a baseline, and the changes after it up to a revision.
func (w *workload) readFrom(ctx context.Context, j *journal.Journal, b journal.Baseline, end uint64) error {
	all, err := readBaseline(ctx, j, b)
	if err != nil {
		return err
	}
	w.applyBaseline(b.Time, all)
	wrongClock := time.Now().Add(time.Minute).UnixNano()
	err = j.Scan(ctx, journal.Trace, journal.ID{Revision: b.Revision + 1}, func(r journal.Record) bool {
		if r.Time > wrongClock { // as in a usage report, it takes effect with the previous record
			r.Time = w.now
		}
		if r.Revision > end || r.Time >= w.until {
			return false
		}
		w.bytes += len(r.Value)
		w.apply(r.Time, decode[berthv1.SchedulingTrace](r))
		return !w.tooLarge()
	})
	if w.tooLarge() {
		return errTooLarge()
	}
	return err
}

func readBaseline(ctx context.Context, j *journal.Journal, b journal.Baseline) (*berthv1.SchedulingTrace, error) {
	all := &berthv1.SchedulingTrace{}
	return all, j.Scan(ctx, journal.TraceBaselines, journal.ID{Revision: b.Revision}, func(r journal.Record) bool {
		return r.Revision == b.Revision && proto.UnmarshalOptions{Merge: true}.Unmarshal(r.Value, all) == nil
	})
}

func decode[T any, M interface {
	*T
	proto.Message
}](r journal.Record) M {
	m := M(new(T))
	_ = proto.Unmarshal(r.Value, m) // the journal has verified the checksum
	return m
}
