package journal

import (
	"context"
	"errors"
	"math"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/boltfile"
)

// chunkSize is the number of bytes that one transaction reads, so that writes never wait long.
const chunkSize = 256 << 10

// Last is at or after every record.
var Last = ID{math.MaxUint64, math.MaxUint32}

// read runs a read-only transaction. It replaces a file that turns out to be damaged.
func (j *Journal) read(f func(*bolt.Tx) error) error {
	j.fileMu.RLock()
	file, err := j.file, errClosed
	if file != nil {
		err = file.View(f)
	} else if failure := j.Status().Err; failure != nil {
		err = failure
	}
	j.fileMu.RUnlock()
	if err == nil {
		return nil
	}
	if errors.Is(err, boltfile.ErrDamaged) && file != nil {
		_ = j.write(func() error {
			if j.file != file { // another reader was first
				return nil
			}
			return j.discard(err)
		})
	}
	return problem.New(problem.Unavailable, "", "this server cannot read its history: %w", err).WithRemedy("see berth health")
}

// Scan visits a stream's records in order from an ID, inclusive, until visit returns false. A record's value is
// valid only during the call.
func (j *Journal) Scan(ctx context.Context, s Stream, from ID, visit func(Record) bool) error {
	return j.scan(ctx, s, from, false, visit)
}

// ScanBack is like Scan, newest first.
func (j *Journal) ScanBack(ctx context.Context, s Stream, from ID, visit func(Record) bool) error {
	return j.scan(ctx, s, from, true, visit)
}

func (j *Journal) scan(ctx context.Context, s Stream, from ID, backward bool, visit func(Record) bool) error {
	var records []Record
	var values []byte
	for limit, more := chunkSize/64, true; more; limit = min(2*limit, chunkSize) { // most scans end early
		records, values, more = records[:0], values[:0], false
		err := j.read(func(tx *bolt.Tx) error {
			return walk(tx, s, from, backward, func(r Record) bool {
				if from, more = r.ID, len(values)+len(records)*overhead >= limit; !more {
					values = append(values, r.Value...)
					r.Value = values[len(values)-len(r.Value):]
					records = append(records, r)
				}
				return !more
			})
		})
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		for _, r := range records {
			if !visit(r) {
				return nil
			}
		}
	}
	return nil
}

// Get returns a record, and false if it does not exist.
func (j *Journal) Get(s Stream, id ID) (found Record, ok bool, err error) {
	err = j.read(func(tx *bolt.Tx) error {
		return walk(tx, s, id, false, func(r Record) bool {
			if ok = r.ID == id; ok {
				found, found.Value = r, append([]byte(nil), r.Value...)
			}
			return false
		})
	})
	return found, ok, err
}

// Baseline is the position of a baseline.
type Baseline struct {
	Revision uint64
	Time     int64
}

// Baselines returns the baselines of Changes or Trace, oldest first.
func (j *Journal) Baselines(of Stream) (all []Baseline, err error) {
	err = j.read(func(tx *bolt.Tx) (err error) {
		all, err = baselines(tx, of, math.MaxInt)
		return err
	})
	return all, err
}

func baselines(tx *bolt.Tx, of Stream, limit int) (all []Baseline, err error) {
	for from, more := (ID{}), true; more && err == nil && len(all) < limit; {
		more = false
		err = walk(tx, baselinesOf[of], from, false, func(r Record) bool {
			all, from, more = append(all, Baseline{r.Revision, r.Time}), ID{Revision: r.Revision + 1}, true
			return false
		})
	}
	return all, err
}

// Start returns the time before which a stream has no records, or the zero time if the journal is empty.
func (s Status) Start(stream Stream) time.Time {
	if len(s.Spans) == 0 {
		return time.Time{}
	}
	return time.Unix(0, max(s.Spans[0].FirstTime, s.Expired[stream]))
}
