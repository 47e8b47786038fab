package drivers

import (
	"strings"
	"sync"
)

// Head is a writer that keeps the first Max bytes of a command's output. It is safe for concurrent
// use, so stdout and stderr can share one.
type Head struct {
	Max int

	mu  sync.Mutex
	buf []byte
}

// Write implements io.Writer; it never fails.
func (h *Head) Write(b []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.buf = append(h.buf, b[:min(len(b), h.Max-len(h.buf))]...)
	return len(b), nil
}

// String returns the retained output as valid UTF-8 without surrounding white space.
func (h *Head) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.ToValidUTF8(strings.TrimSpace(string(h.buf)), "?")
}
