package manager

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/backup"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// progressInterval is the least time between two reports of one step.
	progressInterval = 500 * time.Millisecond
	// stallAfter is how long a restore waits for data before it reports that. restic retries for many minutes.
	stallAfter = 20 * time.Second
	stallText  = "waiting for the backup's storage, which has stopped sending data"
)

// restoreProgress sends the progress of a restore to the leader. Each chunk is a CopyProgress, and one without
// a total has in its step what the restore waits for.
type restoreProgress struct {
	stream Stream // may be nil
	total  int64

	mu   sync.Mutex
	step string
	sent time.Time
}

// reportTo makes the members send the progress of a restore to stream, which may be nil.
func reportTo(stream Stream, members []*member) {
	p := &restoreProgress{stream: stream}
	for _, x := range members {
		x.progress, x.before = p, p.total
		p.total += x.bytes()
	}
}

func (p *restoreProgress) send(step string, done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stream == nil || step == p.step && done < total && time.Since(p.sent) < progressInterval {
		return
	}
	p.step, p.sent = step, time.Now()
	if data, err := proto.Marshal(&berthv1.CopyProgress{Step: step, Done: uint64(done), Total: uint64(total)}); err == nil {
		_ = p.stream.Send(&berthv1.FileChunk{Data: data}) // the restore does not depend on it
	}
}

// awaitData reports a stall unless received is called in time.
func (p *restoreProgress) awaitData() (received func() bool) {
	return time.AfterFunc(stallAfter, func() { p.send(stallText, 0, 0) }).Stop
}

// report sends the offset that a step has reached in the member's volume.
func (x *member) report(step string, offset int64) {
	x.progress.send(step, x.before+offset, x.progress.total)
}

// reporting returns a writer that calls write, and reports the highest offset of its extents and any stall.
func (x *member) reporting(step string, write backup.ExtentWriter) backup.ExtentWriter {
	var reached int64
	return func(ctx context.Context, path string, size int64, overwrite bool, next func() (int64, []byte, error)) error {
		return write(ctx, path, size, overwrite, func() (int64, []byte, error) {
			received := x.progress.awaitData()
			offset, data, err := next()
			if received(); err == nil {
				reached = max(reached, offset)
				x.report(step, reached)
			}
			return offset, data, err
		})
	}
}
