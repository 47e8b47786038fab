package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// format is the version of the file's layout.
const format = 1

var (
	errDamaged = errors.New("the file is damaged")

	metaName = []byte("meta") // of a bucket, and of its only key
)

// meta describes the records. It is written with them.
type meta struct {
	Format    int
	ClusterID string
	Spans     Spans
	// Bytes is the size of each stream.
	Bytes [streamCount]int64
	// Expired is the time before which records of each stream have been deleted.
	Expired [streamCount]int64
	// Evicted is when the size limit last deleted events, jobs or usage before their retention ended.
	Evicted time.Time
}

// file is an open database.
type file struct {
	db     *bolt.DB
	handle *os.File
}

// guard turns the panics and memory faults with which bbolt reports a damaged file into errDamaged.
func guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("%w: %.200v", errDamaged, value)
		}
	}()
	return f()
}

// openFile opens or creates a database.
func openFile(path string) (*file, meta, error) {
	f, m := &file{}, meta{Format: format}
	options := &bolt.Options{Timeout: time.Second, FreelistType: bolt.FreelistMapType}
	options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		f.handle, err = os.OpenFile(name, flag, mode)
		return f.handle, err
	}
	err := guard(func() (err error) {
		if f.db, err = bolt.Open(path, 0o600, options); err != nil {
			if errors.As(err, new(*fs.PathError)) || errors.Is(err, bolterrors.ErrTimeout) || errors.As(err, new(syscall.Errno)) {
				return err
			}
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		f.db.AllocSize = 1 << 20
		return f.db.Update(func(tx *bolt.Tx) error { return prepare(tx, &m) })
	})
	if err != nil {
		f.close(err)
		return nil, meta{}, err
	}
	return f, m, nil
}

// prepare creates the buckets and reads the description.
func prepare(tx *bolt.Tx, m *meta) error {
	for _, name := range append(bucketNames[:], metaName) {
		if _, err := tx.CreateBucketIfNotExists(name); err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
	}
	if stored := tx.Bucket(metaName).Get(metaName); stored != nil {
		if err := json.Unmarshal(stored, m); err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
	}
	if m.Format != format {
		return fmt.Errorf("the file has format %d, but this server reads format %d", m.Format, format)
	}
	return nil
}

// close closes the database. After damage it only closes the descriptor and leaves the file mapped, because a
// panic may have left bbolt's locks held.
func (f *file) close(cause error) {
	if errors.Is(cause, errDamaged) || f.db == nil {
		_ = f.handle.Close() // it may be nil or closed
		return
	}
	_ = f.db.Close() // every transaction has been synced
}

// update runs a transaction that also stores m.
func (f *file) update(m *meta, change func(*bolt.Tx) error) error {
	return guard(func() error {
		return f.db.Update(func(tx *bolt.Tx) error {
			if err := change(tx); err != nil {
				return err
			}
			encoded, err := json.Marshal(m)
			if err != nil {
				return err
			}
			return tx.Bucket(metaName).Put(metaName, encoded)
		})
	})
}

// inUse returns the bytes of the file that are not free for new records.
func (f *file) inUse() (size int64, err error) {
	err = guard(func() error {
		stats := f.db.Stats()
		return f.db.View(func(tx *bolt.Tx) error {
			size = tx.Size() - int64(stats.FreeAlloc)
			return nil
		})
	})
	return size, err
}

// put stores records. It replaces those that a replay of the log or a peer has already provided.
func put(tx *bolt.Tx, m *meta, records []Record) error {
	var buckets [streamCount]*bolt.Bucket
	for s := range buckets {
		buckets[s] = tx.Bucket(bucketNames[s])
		buckets[s].FillPercent = 1 // records arrive in order
	}
	for i := range records {
		r := &records[i]
		key, value := r.encode()
		if old := buckets[r.Stream].Get(key); old != nil {
			m.Bytes[r.Stream] -= int64(len(old)) + overhead - headerSize
		}
		if err := buckets[r.Stream].Put(key, value); err != nil {
			return err
		}
		m.Bytes[r.Stream] += r.size()
	}
	return nil
}

// walk visits a stream's records from an ID, inclusive, until visit returns false.
func walk(tx *bolt.Tx, s Stream, from ID, backward bool, visit func(Record) bool) error {
	c, start := tx.Bucket(bucketNames[s]).Cursor(), from.key()
	key, value := c.Seek(start)
	next := c.Next
	if backward {
		if next = c.Prev; key == nil {
			key, value = c.Last()
		} else if string(key) != string(start) {
			key, value = c.Prev()
		}
	}
	for ; key != nil; key, value = next() {
		r, err := decode(s, key, value)
		if err != nil || !visit(r) {
			return err
		}
	}
	return nil
}
