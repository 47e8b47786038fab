package imagepeer

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// spoolCheckInterval is the number of chunks between two checks of the free space.
const spoolCheckInterval = 32

// blob is a blob that the node serves.
type blob struct {
	swarm          []byte
	driver, digest string
	rank           int64
	added          time.Time

	mu       sync.Mutex
	sums     []byte // the SHA-256 of each chunk
	size     int64
	complete bool
	dropped  bool
	spool    *os.File      // nil once the driver has the blob
	grown    chan struct{} // closed and replaced at every change
}

// chunk is the location of a chunk.
type chunk struct {
	frame
	spool *os.File
}

// chunk returns a chunk, or a channel that is closed when it may be available. It returns neither
// if the chunk never will be.
func (b *blob) chunk(index int) (*chunk, <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.dropped:
		return nil, nil
	case index < len(b.sums)/sha256.Size:
		size := min(chunkSize, b.size-int64(index)*chunkSize)
		return &chunk{frame{frameChunk, uint32(size), [sha256.Size]byte(b.sums[index*sha256.Size:])}, b.spool}, nil
	case b.complete:
		return nil, nil
	}
	return nil, b.grown
}

func (b *blob) isComplete() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.complete
}

// change runs f with the lock held, and wakes the readers.
func (b *blob) change(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
	close(b.grown)
	b.grown = make(chan struct{})
}

var errNoSpace = errors.New("the disk is almost full")

// add writes the next chunk to the spool and publishes it. It fails if fewer than reserve bytes are
// free. Only the blob's download calls it.
func (b *blob) add(data []byte, sum [sha256.Size]byte, reserve int64) (err error) {
	b.mu.Lock()
	spool, offset := b.spool, b.size
	b.mu.Unlock()
	if spool == nil {
		return os.ErrClosed
	}
	if offset/chunkSize%spoolCheckInterval == 0 {
		var fs unix.Statfs_t
		if unix.Fstatfs(int(spool.Fd()), &fs) == nil && int64(fs.Bavail)*fs.Bsize < reserve {
			return errNoSpace
		}
	}
	if len(data) == 0 || data[0] == 0 && bytes.Equal(data[1:], data[:len(data)-1]) { // all zeros
		err = spool.Truncate(offset + int64(len(data)))
	} else {
		_, err = spool.WriteAt(data, offset)
	}
	if err == nil {
		b.change(func() {
			b.sums, b.size, b.complete = append(b.sums, sum[:]...), b.size+int64(len(data)), len(data) < chunkSize
		})
	}
	return err
}

// closeSpool frees the spool's disk space. Readers continue from the driver's store, unless drop is set.
func (b *blob) closeSpool(drop bool) {
	var spool *os.File
	b.change(func() { spool, b.spool, b.dropped = b.spool, nil, b.dropped || drop })
	if spool != nil {
		_ = spool.Close()
	}
}
