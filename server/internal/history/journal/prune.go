package journal

import (
	"context"
	"time"

	bolt "go.etcd.io/bbolt"
)

// shares divides the size limit among the streams when the file is full, in percent, so that a flood of one class
// of records does not displace the others. Baselines count as their changes. A stream may use what the others leave.
var shares = [streamCount]int64{Events: 30, Jobs: 10, Specs: 10, Outputs: 5, Changes: 30, Trace: 15}

// expire deletes the records whose retention has ended. It measures their age from the newest log entry if that is
// earlier than now, so that a wrong clock on this server deletes nothing.
// It releases the file between transactions, because a shorter retention can expire most of it at once.
func (j *Journal) expire(ctx context.Context, now time.Time) {
	spans := j.Status().Spans
	if len(spans) == 0 {
		return
	}
	end := min(now.UnixNano(), spans[len(spans)-1].LastTime)
	for s := range streamCount {
		keep := j.cfg.Retention
		if s == Changes {
			keep = max(keep, UsageRetention)
		}
		for deleted := shares[s] > 0; deleted && ctx.Err() == nil; {
			err := j.write(func() (err error) { deleted, err = j.deleteOldest(s, end-int64(keep)); return err })
			if err != nil {
				return // the status has the error
			}
			_ = j.Sync() // Run cannot write the queue meanwhile
		}
	}
}

// evict deletes the oldest records of the streams that most exceed their shares, until the file has room for
// the next transactions.
func (j *Journal) evict() error {
	var exhausted [streamCount]bool
	for {
		size, err := j.file.InUse()
		if err != nil || size <= j.cfg.MaxSize-j.cfg.MaxSize/8 {
			return err
		}
		worst, most := streamCount, int64(0)
		for s, bytes := range j.meta.Bytes {
			if baselines, ok := baselinesOf[Stream(s)]; ok {
				bytes += j.meta.Bytes[baselines]
			}
			if shares[s] > 0 && !exhausted[s] && bytes/shares[s] > most {
				worst, most = Stream(s), bytes/shares[s]
			}
		}
		if worst == streamCount {
			return nil
		}
		deleted, err := j.deleteOldest(worst, 1<<63-1)
		if err != nil {
			return err
		}
		if exhausted[worst] = !deleted; deleted && worst != Specs && worst != Outputs && worst != Trace {
			j.meta.Evicted = time.Now()
		}
	}
}

// deleteOldest deletes some of a stream's oldest records from before a time, and reports whether there were any.
// A stream of changes is deleted up to its second baseline, from which the remaining records are complete.
func (j *Journal) deleteOldest(s Stream, before int64) (bool, error) {
	var doomed []Record
	next := j.meta
	err := j.file.View(func(tx *bolt.Tx) (err error) {
		if _, ok := baselinesOf[s]; ok {
			doomed, err = oldestChanges(tx, s, &next, before)
			return err
		}
		var size int64
		return walk(tx, s, ID{}, false, func(r Record) bool {
			if r.Time >= before || size >= j.step() {
				return false
			}
			doomed, size = append(doomed, next.drop(r)), size+r.size()
			next.Expired[s] = max(next.Expired[s], min(r.Time, time.Now().UnixNano()))
			return true
		})
	})
	if err != nil || len(doomed) == 0 {
		return false, err
	}
	err = j.file.update(&next, func(tx *bolt.Tx) error {
		for _, r := range doomed {
			if err := tx.Bucket(bucketNames[r.Stream]).Delete(r.key()); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		j.meta = next
	}
	return err == nil, err
}

// oldestChanges returns the records before the second baseline, if that is before a time.
func oldestChanges(tx *bolt.Tx, changes Stream, m *meta, before int64) (doomed []Record, err error) {
	first, err := baselines(tx, changes, 2)
	if err != nil || len(first) < 2 || first[1].Time >= before {
		return nil, err
	}
	m.Expired[changes] = max(m.Expired[changes], min(first[1].Time, time.Now().UnixNano()))
	for _, s := range []Stream{changes, baselinesOf[changes]} {
		err := walk(tx, s, ID{}, false, func(r Record) bool {
			if r.Revision < first[1].Revision {
				doomed = append(doomed, m.drop(r))
			}
			return r.Revision < first[1].Revision
		})
		if err != nil {
			return nil, err
		}
	}
	return doomed, nil
}

// drop subtracts a record from its stream's size, and returns it without its value.
func (m *meta) drop(r Record) Record {
	m.Bytes[r.Stream] -= r.size()
	r.Value = nil
	return r
}
