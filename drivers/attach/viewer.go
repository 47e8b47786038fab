// Package attach shares a VM's console among attached clients. Each client has a Viewer, which
// buffers its unread output. Drivers whose tasks have a console use it.
package attach

import (
	"context"
	"io"
	"sync"

	"github.com/berthd/berth/internal/lib/wake"
)

// maxPending limits a viewer's buffer, in bytes. Older output is dropped.
const maxPending = 1 << 20

// Viewer buffers console output for one client.
type Viewer struct {
	mu      sync.Mutex
	pending []byte
	notify  chan struct{} // signals that output is pending
}

// NewViewer returns an empty Viewer.
func NewViewer() *Viewer { return &Viewer{notify: make(chan struct{}, 1)} }

// Add buffers output without blocking.
func (v *Viewer) Add(b []byte) {
	v.mu.Lock()
	v.pending = append(v.pending, b...)
	if n := len(v.pending) - maxPending; n > 0 {
		v.pending = append(v.pending[:0], v.pending[n:]...)
	}
	v.mu.Unlock()
	wake.Signal(v.notify)
}

func (v *Viewer) take() []byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	b := v.pending
	v.pending = nil
	return b
}

// Serve writes the output to rw and passes input from rw to onInput. It returns when rw fails or
// reaches EOF, when exited or closed (which may be nil) is closed, or with the context's error.
// The goroutine that reads rw runs until the read returns.
func (v *Viewer) Serve(ctx context.Context, rw io.ReadWriter, onInput func([]byte), exited, closed <-chan struct{}) error {
	disconnected := make(chan struct{})
	go func() { // exits when the caller closes rw
		defer close(disconnected)
		buf := make([]byte, 4<<10)
		for {
			n, err := rw.Read(buf)
			onInput(buf[:n])
			if err != nil {
				return
			}
		}
	}()
	for {
		select {
		case <-v.notify:
			if _, err := rw.Write(v.take()); err != nil {
				return nil // the caller has disconnected
			}
		case <-disconnected:
			_, _ = rw.Write(v.take())
			return nil
		case <-exited:
			_, _ = rw.Write(v.take())
			return nil
		case <-closed:
			_, _ = rw.Write(v.take())
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
