package interactive

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// lineDelay is how long the start of a line waits for its end. A prompt appears that much later.
	lineDelay = 100 * time.Millisecond
	// maxHeld is the length at which an unfinished line is written without waiting.
	maxHeld = 4 << 10
)

// lineJoiner writes the pieces of a line together. Programs print an error in several writes, and a session does not
// keep the order of its two streams, so standard output could otherwise land in the middle of the message.
type lineJoiner struct {
	out io.Writer

	mu    sync.Mutex
	held  []byte
	timer *time.Timer // nil unless bytes are held
	err   error
}

func (w *lineJoiner) Write(data []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held = append(w.held, data...)
	end := bytes.LastIndexAny(w.held, "\r\n") + 1 // progress bars end with \r
	if len(w.held)-end >= maxHeld {
		end = len(w.held)
	}
	w.release(end)
	if len(w.held) > 0 && w.timer == nil {
		w.timer = time.AfterFunc(lineDelay, func() { _ = w.Flush() }) // the next call returns the error
	}
	return len(data), w.err
}

// Flush writes an unfinished line, and returns the first error of any write.
func (w *lineJoiner) Flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.release(len(w.held))
	return w.err
}

// release writes the first n held bytes. The caller holds mu.
func (w *lineJoiner) release(n int) {
	if n == 0 {
		return
	}
	if w.err == nil {
		_, w.err = w.out.Write(w.held[:n])
	}
	if w.held = append(w.held[:0], w.held[n:]...); w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}
