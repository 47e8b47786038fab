package image

import (
	"context"
	"sync"
)

// flights shares concurrent pulls of an image. Unlike singleflight, it sends progress to every
// caller and cancels a pull when its last caller leaves.
type flights struct {
	mu     sync.Mutex
	active map[string]*flight
}

type flight struct {
	cancel context.CancelFunc
	done   chan struct{} // closed after image and err are set
	image  *Image
	err    error

	// Guarded by flights.mu.
	callers int
	status  string
	changed chan struct{} // closed and replaced when status changes
}

type pullFunc func(ctx context.Context, report func(string)) (*Image, error)

// do runs pull, or joins the one in flight. It calls progress from the caller's goroutine.
func (fs *flights) do(ctx context.Context, name string, progress func(string), pull pullFunc) (*Image, error) {
	f := fs.join(ctx, name, pull)
	defer fs.leave(name, f)
	for reported, finished := "", false; ; {
		fs.mu.Lock()
		status, changed := f.status, f.changed
		fs.mu.Unlock()
		if progress != nil && status != reported {
			reported = status
			progress(status)
		}
		if finished {
			return f.image, f.err
		}
		select {
		case <-changed:
		case <-f.done:
			finished = true
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (fs *flights) join(ctx context.Context, name string, pull pullFunc) *flight {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.active[name]; f != nil {
		f.callers++
		return f
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	f := &flight{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{}), callers: 1}
	if fs.active == nil {
		fs.active = map[string]*flight{}
	}
	fs.active[name] = f
	go func() {
		defer close(f.done)
		f.image, f.err = pull(ctx, func(status string) {
			fs.mu.Lock()
			defer fs.mu.Unlock()
			close(f.changed)
			f.status, f.changed = status, make(chan struct{})
		})
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if fs.active[name] == f {
			delete(fs.active, name)
		}
	}()
	return f
}

// leave removes a caller from a flight. The last caller cancels the pull and waits for its
// cleanup.
func (fs *flights) leave(name string, f *flight) {
	fs.mu.Lock()
	f.callers--
	last := f.callers == 0
	if last && fs.active[name] == f {
		delete(fs.active, name)
	}
	fs.mu.Unlock()
	if last {
		f.cancel()
		<-f.done
	}
}
