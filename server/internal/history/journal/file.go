package journal

import (
	"encoding/json"
	"fmt"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/berthd/berth/server/internal/core/boltfile"
)

// format is the version of the file's layout.
const format = 1

var metaName = []byte("meta") // of a bucket, and of its only key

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
type file struct{ *boltfile.File }

// openFile opens or creates a database.
func openFile(path string) (*file, meta, error) {
	db, err := boltfile.Open(path)
	if err != nil {
		return nil, meta{}, err
	}
	m := meta{Format: format}
	if err := db.Update(func(tx *bolt.Tx) error { return prepare(tx, &m) }); err != nil {
		db.Close()
		return nil, meta{}, err
	}
	return &file{db}, m, nil
}

// prepare creates the buckets and reads the description.
func prepare(tx *bolt.Tx, m *meta) error {
	for _, name := range append(bucketNames[:], metaName) {
		if _, err := tx.CreateBucketIfNotExists(name); err != nil {
			return fmt.Errorf("%w: %w", boltfile.ErrDamaged, err)
		}
	}
	if stored := tx.Bucket(metaName).Get(metaName); stored != nil {
		if err := json.Unmarshal(stored, m); err != nil {
			return fmt.Errorf("%w: %w", boltfile.ErrDamaged, err)
		}
	}
	if m.Format != format {
		return fmt.Errorf("the file has format %d, but this server reads format %d", m.Format, format)
	}
	return nil
}

// update runs a transaction that also stores m.
func (f *file) update(m *meta, change func(*bolt.Tx) error) error {
	return f.Update(func(tx *bolt.Tx) error {
		if err := change(tx); err != nil {
			return err
		}
		encoded, err := json.Marshal(m)
		if err != nil {
			return err
		}
		return tx.Bucket(metaName).Put(metaName, encoded)
	})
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
