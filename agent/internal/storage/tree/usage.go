package tree

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
)

const (
	// scanWait is how long Usage waits for a scan before it returns the previous result.
	scanWait    = time.Second
	scanTimeout = 6 * time.Hour
	// scanPause is the time after a slow scan of a tree, as a multiple of its duration. It bounds
	// the load on the file server.
	scanPause = 10
	// scanValidity is how long a result stays valid after the next scan has become due.
	scanValidity = 5 * time.Minute
)

// Scan returns the space that a tree takes, in bytes and at least 1. It reads the metadata of every file.
func Scan(ctx context.Context, dir string) (used int64, err error) {
	out, err := storage.Run(ctx, "du", "-sx", "-B1", dir)
	if _, failure := fmt.Sscan(string(out), &used); failure != nil {
		return 0, fmt.Errorf("measuring the volume: %w", cmp.Or(err, failure))
	}
	return max(used, 1), nil // du also fails if a file is deleted meanwhile
}

// scans holds a *scanner for each directory.
var scans sync.Map

type scanner struct {
	mu   sync.Mutex
	used int64
	// done is closed when the scan in flight ends. It is nil if there is none.
	done chan struct{}
	next time.Time
}

// Usage returns the result of a recent Scan, and starts another if one is due. It returns 0 if there is
// no recent result.
func Usage(ctx context.Context, dir string) int64 {
	value, _ := scans.LoadOrStore(dir, &scanner{})
	s := value.(*scanner)
	if done := s.start(dir); done != nil {
		select {
		case <-done:
		case <-time.After(scanWait):
		case <-ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

// Evict discards the usage of a tree that was deleted or replaced.
func Evict(dir string) { scans.Delete(dir) }

// start returns the channel of the scan in flight, or nil. The scan may hang with the pool, so it has no owner.
func (s *scanner) start(dir string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done != nil || time.Now().Before(s.next) {
		return s.done
	}
	if s.done = make(chan struct{}); time.Since(s.next) > scanValidity {
		s.used = 0
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), scanTimeout)
		defer cancel()
		began := time.Now()
		used, err := Scan(ctx, dir)
		s.mu.Lock()
		defer s.mu.Unlock()
		if err == nil {
			s.used = used
		}
		s.next = time.Now()
		if took := time.Since(began); took > scanWait {
			s.next = s.next.Add(min(scanPause*took, scanTimeout))
		}
		close(s.done)
		s.done = nil
	}()
	return s.done
}
