// Package journal stores one server's history in a bbolt file: streams of records, ordered by the revision of the log
// entry that each follows from. It knows which revisions it covers, so that servers can copy the others (copy.go).
//
// Append never waits for the disk. If the file cannot be written, records wait in memory and are eventually dropped,
// which leaves a gap. A damaged file is set aside and replaced with an empty one.
package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/server/internal/core/boltfile"
)

// The defaults and limits of Config.
const (
	DefaultRetention = 90 * 24 * time.Hour
	// UsageRetention applies to the records of usage, unless Config.Retention is longer.
	UsageRetention = 400 * 24 * time.Hour
	DefaultMaxSize = 2 << 30
	MinMaxSize     = 16 << 20
)

const (
	// flushDelay is how long records wait to be batched. The Raft log has them until then.
	flushDelay = time.Second
	// maxQueued limits the bytes that wait for the disk, unless one entry has more than half as many.
	maxQueued = 64 << 20
	// reserve is the free space that is left to the Raft log.
	reserve       = 64 << 20
	retryDelay    = 10 * time.Second
	pruneInterval = time.Hour
)

// Config configures a journal.
type Config struct {
	Path      string
	Retention time.Duration
	// MaxSize limits the file, in bytes.
	MaxSize int64
	Log     *slog.Logger
}

// Entry holds the records of one log entry.
type Entry struct {
	ClusterID string
	// Span covers the entry's revision, and earlier ones that are known to have no records.
	Span    Span
	Records []Record
}

// Status describes a journal.
type Status struct {
	// Spans and Expired describe the stored records. Expired is by Stream.
	Spans   Spans
	Expired []int64
	// Bytes is the part of the file that is in use.
	Bytes int64
	// Err is why the last write failed, or nil.
	Err error
	// Damage is why the file was last replaced, at the time Damaged.
	Damage  error
	Damaged time.Time
	// Evicted is when the size limit last deleted events, jobs or usage before their retention ended.
	Evicted time.Time
}

// Journal is a server's history. It is safe for concurrent use.
type Journal struct {
	cfg    Config
	queued chan struct{} // capacity 1
	gapped chan struct{} // capacity 1

	// fileMu is held exclusively for writes, and shared for reads. It is acquired before mu.
	fileMu sync.RWMutex
	file   *file // nil if it could not be opened
	meta   meta
	closed bool

	mu          sync.Mutex
	queue       []Entry
	queuedBytes int64
	newest      uint64 // highest revision that is stored or was appended
	lost        bool   // records were lost since the last call of Lost
	status      Status
}

// Open opens or creates a journal. It reports failures in Status, because a server must run without its history.
func Open(cfg Config) *Journal {
	cfg.Retention, cfg.MaxSize = cmp.Or(cfg.Retention, DefaultRetention), max(cmp.Or(cfg.MaxSize, DefaultMaxSize), MinMaxSize)
	j := &Journal{cfg: cfg, queued: make(chan struct{}, 1), gapped: make(chan struct{}, 1)}
	_ = j.write(func() error { return nil })
	if spans := j.meta.Spans; len(spans) > 0 {
		j.newest = spans[len(spans)-1].Last
	}
	return j
}

// Config returns the configuration, with defaults applied.
func (j *Journal) Config() Config { return j.cfg }

// Run writes and prunes records until ctx is cancelled, and then closes the journal.
func (j *Journal) Run(ctx context.Context) {
	defer j.Close()
	hourly := time.NewTicker(pruneInterval)
	defer hourly.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-hourly.C:
			j.expire(ctx, time.Now())
		case <-j.queued:
			if delay.Sleep(ctx, flushDelay) == nil && j.Sync() != nil {
				delay.Sleep(ctx, retryDelay)
				wake.Signal(j.queued)
			}
		}
	}
}

// Close writes the queued records and closes the file.
func (j *Journal) Close() {
	_ = j.Sync() // a failure leaves a gap
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.file != nil {
		j.file.Close()
	}
	j.file, j.closed = nil, true
}

// Append queues the records of a log entry.
func (j *Journal) Append(e Entry) {
	size := e.size()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.newest = max(j.newest, e.Span.Last)
	wake.Signal(j.queued)
	// A baseline of any size must fit once Lost has asked for it. Otherwise every later entry would build another.
	if j.queuedBytes+size <= maxQueued || j.queuedBytes < maxQueued/2 {
		j.queue, j.queuedBytes = append(j.queue, e), j.queuedBytes+size
	} else {
		j.lost = true
	}
}

func (e *Entry) size() int64 {
	size := int64(2 * overhead) // of the entry itself
	for i := range e.Records {
		size += e.Records[i].size()
	}
	return size
}

// Newest returns the highest revision that is stored or has been appended.
func (j *Journal) Newest() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.newest
}

// Lost reports whether records have been lost since the last call, so that usage needs a new baseline.
func (j *Journal) Lost() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	lost := j.lost && j.queuedBytes < maxQueued/2 // until then, a baseline would be dropped too
	j.lost = j.lost && !lost
	return lost
}

// Gapped returns a channel that signals a new gap, which Status then has.
func (j *Journal) Gapped() <-chan struct{} { return j.gapped }

// Status returns the journal's status. The caller must not modify its slices.
func (j *Journal) Status() Status {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.status
}

// Sync writes the records that have been appended.
func (j *Journal) Sync() error {
	j.mu.Lock()
	left, failing := len(j.queue), j.status.Err != nil
	j.mu.Unlock()
	for ; left > 0 || failing; failing = false {
		err := j.write(func() error {
			written, err := j.flush()
			if left -= written; written == 0 { // a concurrent call has written them
				left = 0
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// flush writes the oldest queued entries, up to a small part of the size limit, and returns their number.
func (j *Journal) flush() (int, error) {
	j.mu.Lock()
	queue := j.queue // Append only adds to it
	j.mu.Unlock()
	n, size := 0, int64(0)
	for ; n < len(queue) && size < j.step() && queue[n].ClusterID == queue[0].ClusterID; n++ {
		size += queue[n].size()
	}
	if n == 0 {
		return 0, nil
	}
	if err := j.store(queue[:n], nil); err != nil {
		return 0, err
	}
	j.mu.Lock()
	clear(j.queue[:n])
	j.queue, j.queuedBytes = j.queue[n:], j.queuedBytes-size
	j.mu.Unlock()
	return n, j.evict()
}

// step returns the bytes that one transaction adds or deletes.
func (j *Journal) step() int64 { return min(j.cfg.MaxSize/64, 4<<20) }

// store writes entries of one cluster, and raises the expiry times of streams to those in expired.
func (j *Journal) store(entries []Entry, expired []int64) error {
	var disk unix.Statfs_t
	if unix.Statfs(filepath.Dir(j.cfg.Path), &disk) == nil && disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < reserve {
		return fmt.Errorf("its filesystem has less than %d MiB free", reserve>>20)
	}
	id := entries[0].ClusterID
	if id != "" && j.meta.ClusterID != "" && id != j.meta.ClusterID {
		j.cfg.Log.Warn("the history belongs to another cluster; starting a new one", "cluster_id", j.meta.ClusterID, "moved_to", j.cfg.Path+".previous")
		if err := j.replace(".previous"); err != nil {
			return err
		}
	}
	next := j.meta
	next.ClusterID = cmp.Or(id, next.ClusterID)
	for s, before := range expired[:min(len(expired), int(streamCount))] {
		next.Expired[s] = max(next.Expired[s], before)
	}
	var records []Record
	for _, e := range entries {
		next.Spans, records = next.Spans.with(e.Span), append(records, e.Records...)
	}
	if err := j.file.update(&next, func(tx *bolt.Tx) error { return put(tx, &next, records) }); err != nil {
		return err
	}
	j.meta = next
	return nil
}

// write calls change with an open file and the exclusive lock, and records the outcome in the status.
func (j *Journal) write(change func() error) (err error) {
	j.fileMu.Lock()
	defer j.fileMu.Unlock()
	if j.closed {
		return errClosed
	}
	for range 2 {
		if err = nil; j.file == nil {
			j.file, j.meta, err = openFile(j.cfg.Path)
		}
		if err == nil {
			err = change()
		}
		if !errors.Is(err, boltfile.ErrDamaged) || j.discard(err) != nil {
			break
		}
	}
	j.publish(err)
	return err
}

var errClosed = errors.New("the server is shutting down")

// discard replaces a damaged file.
func (j *Journal) discard(damage error) error {
	j.cfg.Log.Error("the history is damaged; starting a new one", "error", damage, "moved_to", j.cfg.Path+".damaged")
	j.mu.Lock()
	j.status.Damage, j.status.Damaged = damage, time.Now()
	j.mu.Unlock()
	return j.replace(".damaged")
}

// replace renames the file, and opens an empty one.
func (j *Journal) replace(suffix string) (err error) {
	if j.file != nil {
		j.file.Close()
	}
	j.file, j.meta = nil, meta{}
	j.mu.Lock()
	j.lost = true
	j.mu.Unlock()
	if err := os.Rename(j.cfg.Path, j.cfg.Path+suffix); err != nil {
		return err
	}
	j.file, j.meta, err = openFile(j.cfg.Path)
	return err
}

// publish updates the status after a write.
func (j *Journal) publish(err error) {
	var size int64
	if j.file != nil {
		size, _ = j.file.InUse() // the next transaction reports any damage
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	known := j.status.Spans.Gaps()
	for _, gap := range j.meta.Spans.Gaps() {
		if !slices.ContainsFunc(known, func(k Span) bool { return k.First <= gap.First && gap.Last <= k.Last }) {
			wake.Signal(j.gapped)
		}
	}
	if err != nil && j.status.Err == nil {
		j.cfg.Log.Error("cannot write the history; retrying", "error", err)
	}
	s := &j.status
	s.Spans, s.Expired, s.Evicted, s.Bytes, s.Err = j.meta.Spans, slices.Clone(j.meta.Expired[:]), j.meta.Evicted, size, err
}
