// Package flight shares one download among concurrent callers. Unlike singleflight, it sends progress
// to every caller, and cancels the download when its last caller leaves.
package flight

import (
	"context"
	"sync"
)

// Group holds the downloads in flight. The zero value is ready for use.
type Group[T any] struct {
	// Release, if set, is called with a successful download's result when its last caller leaves.
	Release func(T)

	mu     sync.Mutex
	active map[string]*flight[T]
}

// Func is a download. Its context has the values of the first caller's context.
type Func[T any] func(ctx context.Context, report func(string)) (T, error)

type flight[T any] struct {
	cancel context.CancelFunc
	done   chan struct{} // closed after result and err are set
	result T
	err    error

	// Guarded by Group.mu.
	callers  int
	messages []string
	changed  chan struct{} // closed and replaced when messages grows
}

// Do starts download, or joins the one in flight with the same key, and waits for its result.
// Unless it fails, the caller must call leave when it no longer needs the result.
//
// progress may be nil. It is called from the caller's goroutine, with the latest message and all later ones.
func (g *Group[T]) Do(ctx context.Context, key string, progress func(string), download Func[T]) (result T, leave func(), err error) {
	f, seen := g.join(ctx, key, download)
	leave = sync.OnceFunc(func() { g.leave(key, f) })
	if err := g.wait(ctx, f, seen, progress); err != nil {
		leave()
		return result, nil, err
	}
	return f.result, leave, nil
}

// Waiting returns the number of callers that wait for any download.
func (g *Group[T]) Waiting() (callers int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range g.active {
		callers += f.callers
	}
	return callers
}

// join adds a caller to a flight. It also returns the number of messages that are outdated.
func (g *Group[T]) join(ctx context.Context, key string, download Func[T]) (*flight[T], int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if f := g.active[key]; f != nil {
		f.callers++
		return f, max(0, len(f.messages)-1)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	f := &flight[T]{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{}), callers: 1}
	if g.active == nil {
		g.active = map[string]*flight[T]{}
	}
	g.active[key] = f
	go func() {
		defer close(f.done)
		f.result, f.err = download(ctx, func(message string) { g.report(f, message) })
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.active[key] == f {
			delete(g.active, key)
		}
	}()
	return f, 0
}

func (g *Group[T]) report(f *flight[T], message string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := len(f.messages); n == 0 || f.messages[n-1] != message {
		close(f.changed)
		f.messages, f.changed = append(f.messages, message), make(chan struct{})
	}
}

// wait passes the messages after the first seen ones to progress, until the flight ends.
func (g *Group[T]) wait(ctx context.Context, f *flight[T], seen int, progress func(string)) error {
	for finished := false; ; {
		g.mu.Lock()
		messages, changed := f.messages, f.changed
		g.mu.Unlock()
		for ; progress != nil && seen < len(messages); seen++ {
			progress(messages[seen])
		}
		if finished {
			return f.err
		}
		select {
		case <-changed:
		case <-f.done:
			finished = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// leave removes a caller from a flight. The last caller cancels the download and waits for its cleanup.
func (g *Group[T]) leave(key string, f *flight[T]) {
	g.mu.Lock()
	f.callers--
	last := f.callers == 0
	if last && g.active[key] == f {
		delete(g.active, key)
	}
	g.mu.Unlock()
	if !last {
		return
	}
	f.cancel()
	<-f.done
	if f.err == nil && g.Release != nil {
		g.Release(f.result)
	}
}
