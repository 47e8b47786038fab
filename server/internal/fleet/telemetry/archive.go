package telemetry

import (
	"bytes"
	"encoding/binary"
	"math"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/berthd/berth/server/internal/core/boltfile"
)

const (
	day = 24 * time.Hour
	// MaxWindow is how far back a history goes.
	MaxWindow = 366 * day
	// tierBytes limits the steps of each tier. The oldest are deleted first.
	tierBytes = 256 << 20
	// stepOverhead is bbolt's header for each key.
	stepOverhead = 16
	// keyPrefix is the length of a key's tier and step number.
	keyPrefix  = 5
	valueBytes = 4 * (sumCount + 2)
)

// tiers lists the archive's resolutions, finest first, with the longest window that each serves and its retention.
var tiers = [...]struct{ step, window, keep time.Duration }{
	{time.Minute, time.Hour, 2 * time.Hour},
	{30 * time.Minute, 7 * day, 8 * day},
	{4 * time.Hour, 31 * day, 35 * day},
	{day, MaxWindow, 400 * day},
}

// archive is a server's copy of the history, in a bbolt file. Each tier has a table, whose sequence number is
// its size in bytes. A key is the tier, the step number and the series, so that writes append, retention deletes
// a prefix, and a peer reads a suffix.
type archive struct {
	db        *boltfile.File
	tierBytes uint64
	// owner is the ID of the cluster whose measurements the file has, and cluster returns that of the server's.
	owner   atomic.Pointer[string]
	cluster func() string
}

// ownerName names the table that has an archive's owner, and its only key.
var ownerName = []byte("cluster")

func openArchive(path string, cluster func() string) (*archive, error) {
	db, err := boltfile.Open(path)
	if err != nil {
		return nil, err
	}
	a := &archive{db: db, tierBytes: tierBytes, cluster: cluster}
	err = db.View(func(tx *bbolt.Tx) error {
		if table := tx.Bucket(ownerName); table != nil {
			a.owner.Store(new(string(table.Get(ownerName))))
		}
		return nil
	})
	if err != nil {
		db.Close()
		return nil, err
	}
	return a, nil
}

// claim makes the server's cluster the owner of an archive that has none.
func (a *archive) claim() error {
	id := a.cluster()
	if id == "" || a.owner.Load() != nil {
		return nil
	}
	err := a.db.Update(func(tx *bbolt.Tx) error {
		table, err := tx.CreateBucketIfNotExists(ownerName)
		if err != nil {
			return err
		}
		return table.Put(ownerName, []byte(id))
	})
	if err == nil {
		a.owner.Store(&id)
	}
	return err
}

// foreign reports whether the archive, which may be nil, is that of another cluster. Its series could be mistaken for
// those of this cluster's jobs.
func (a *archive) foreign() bool {
	if a == nil {
		return false
	}
	owner, id := a.owner.Load(), a.cluster()
	return owner != nil && id != "" && id != *owner
}

// view reads the archive, unless it is nil or foreign.
func (a *archive) view(read func(*bbolt.Tx)) error {
	if a == nil || a.foreign() {
		return nil
	}
	return a.db.View(func(tx *bbolt.Tx) error { read(tx); return nil })
}

// update writes to the archive, and then enforces the retention and the size limit.
func (a *archive) update(now time.Time, write func(*bbolt.Tx) error) error {
	return a.db.Update(func(tx *bbolt.Tx) error {
		for t := range tiers {
			table, err := tx.CreateBucketIfNotExists([]byte{byte(t)})
			if err != nil {
				return err
			}
			table.FillPercent = 0.9
		}
		if err := write(tx); err != nil {
			return err
		}
		return a.trim(tx, now)
	})
}

func (a *archive) trim(tx *bbolt.Tx, now time.Time) error {
	for t, tier := range tiers {
		table, oldest := tx.Bucket([]byte{byte(t)}), stepKey(t, now.Add(-tier.keep), "")
		var doomed [][]byte // a cursor skips keys after a deletion
		size, c := table.Sequence(), table.Cursor()
		for key, _ := c.First(); key != nil && (size > a.tierBytes || bytes.Compare(key, oldest) < 0); key, _ = c.Next() {
			doomed, size = append(doomed, key), size-sizeOf(key)
		}
		for _, key := range doomed {
			if err := table.Delete(key); err != nil {
				return err
			}
		}
		if err := table.SetSequence(size); err != nil {
			return err
		}
	}
	return nil
}

func sizeOf(key []byte) uint64 { return uint64(len(key) + valueBytes + stepOverhead) }

// stepKey returns the key of the step that contains a time.
func stepKey(tier int, at time.Time, series string) []byte {
	number := min(max(at.Unix(), 0)/int64(tiers[tier].step/time.Second), math.MaxUint32)
	return append(binary.BigEndian.AppendUint32([]byte{byte(tier)}, uint32(number)), series...)
}

// startOf returns when the step of a key begins.
func startOf(key []byte) time.Time {
	return time.Unix(int64(binary.BigEndian.Uint32(key[1:]))*int64(tiers[key[0]].step/time.Second), 0)
}

// getStep returns a step, which is zero if it is absent.
func getStep(tx *bbolt.Tx, key []byte) bucket {
	if table := tx.Bucket(key[:1]); table != nil {
		return decodeStep(table.Get(key))
	}
	return bucket{}
}

func putStep(tx *bbolt.Tx, key []byte, b bucket) error {
	table := tx.Bucket(key[:1])
	if table.Get(key) == nil {
		if err := table.SetSequence(table.Sequence() + sizeOf(key)); err != nil {
			return err
		}
	}
	value := make([]byte, 0, valueBytes)
	for _, v := range b.sums {
		value = binary.BigEndian.AppendUint32(value, math.Float32bits(v))
	}
	value = binary.BigEndian.AppendUint32(value, math.Float32bits(b.seconds))
	return table.Put(key, binary.BigEndian.AppendUint32(value, b.peakMemory))
}

func decodeStep(value []byte) (b bucket) {
	if len(value) < valueBytes {
		return b
	}
	word := func(i int) uint32 { return binary.BigEndian.Uint32(value[4*i:]) }
	for i := range b.sums {
		b.sums[i] = math.Float32frombits(word(i))
	}
	b.seconds, b.peakMemory = math.Float32frombits(word(sumCount)), word(sumCount+1)
	return b
}

// scan visits a tier's steps from a key on, while visit returns true. Keys and values are valid only during tx.
func scan(tx *bbolt.Tx, from []byte, visit func(key, value []byte) bool) {
	table := tx.Bucket(from[:1])
	if table == nil {
		return
	}
	c := table.Cursor()
	for key, value := c.Seek(from); key != nil && visit(key, value); {
		key, value = c.Next()
	}
}
