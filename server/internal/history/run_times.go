package history

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/runtimes"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// maxRunTimes is how many of the newest finished jobs RunTimes reads and keeps.
const maxRunTimes = 10_000

// RunTimes reads how long batch jobs have run, for the forecast of start times. It is safe for
// concurrent use.
type RunTimes struct {
	// Journal is nil if the server keeps no history.
	Journal *journal.Journal

	mu      sync.Mutex
	samples []runtimes.Sample
	// revision is that of the newest record that has been read.
	revision uint64
}

// Read returns the run times, oldest first. It reads only the records since its previous call, and
// returns the earlier result if that fails. The caller must not modify the result.
func (r *RunTimes) Read(ctx context.Context) []runtimes.Sample {
	if r.Journal == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.Journal.Sync() // the journal reports its failures
	var added []runtimes.Sample
	newest, read := r.revision, 0
	err := r.Journal.ScanBack(ctx, journal.Jobs, journal.Last, func(record journal.Record) bool {
		if read++; record.Revision <= r.revision || read > maxRunTimes {
			return false
		}
		newest = max(newest, record.Revision)
		if sample, ok := r.sampleOf(record); ok {
			added = append(added, sample)
		}
		return true
	})
	if err != nil || newest == r.revision {
		return r.samples
	}
	slices.Reverse(added)
	all := slices.Concat(r.samples, added)
	r.samples, r.revision = all[max(0, len(all)-maxRunTimes):], newest
	return r.samples
}

// sampleOf returns the run time of a batch job that ran once and was not stopped.
func (r *RunTimes) sampleOf(record journal.Record) (runtimes.Sample, bool) {
	f := finishedJob(record)
	if f.GetType() != berthv1.Job_batch || f.GetResult() == recorder.Stopped || f.GetStartTime() == nil {
		return runtimes.Sample{}, false
	}
	spec := &berthv1.Job{}
	if stored, found, err := r.Journal.Get(journal.Specs, record.ID); err != nil || !found || proto.Unmarshal(stored.Value, spec) != nil {
		return runtimes.Sample{}, false
	}
	instances := uint32(0)
	for _, g := range spec.GetGroups() {
		instances += max(g.GetCount(), 1)
	}
	kind := runtimes.KindOf(spec, f.GetNamespaceId(), f.GetUser().GetId())
	return runtimes.Sample{Kind: kind, RunTime: f.GetFinishTime().AsTime().Sub(f.GetStartTime().AsTime())}, runtimes.RunsOnce(spec) && f.GetAllocs() == instances
}
