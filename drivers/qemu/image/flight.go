package image

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// flight is a fetch shared by several callers. It runs as long as any of them waits.
type flight struct {
	cancel  context.CancelFunc
	done    chan struct{}
	waiting int // guarded by Store.mu

	// Set before done is closed. release drops the pin that the flight holds on the base.
	base    *Base
	release func()
	err     error

	mu        sync.Mutex
	listeners map[*Progress]Progress
}

// fetchShared fetches rs, or joins a fetch in progress. The last caller to leave cancels the fetch
// and waits for its cleanup.
func (s *Store) fetchShared(ctx context.Context, rs *resolvedSource, progress Progress) (*Base, func(), error) {
	key := rs.ref + rs.version + rs.Format
	s.mu.Lock()
	f := s.flights[key]
	if f == nil {
		f = s.start(context.WithoutCancel(ctx), rs)
		s.flights[key] = f
	}
	f.waiting++
	s.mu.Unlock()
	defer s.leave(key, f)
	defer f.subscribe(&progress)()
	select {
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	case <-f.done:
	}
	if f.err != nil {
		return nil, nil, f.err
	}
	return f.base, s.pin(f.base.Path), nil
}

func (s *Store) start(ctx context.Context, rs *resolvedSource) *flight {
	ctx, cancel := context.WithCancel(ctx)
	f := &flight{cancel: cancel, done: make(chan struct{}), listeners: map[*Progress]Progress{}, release: func() {}}
	go func() {
		defer close(f.done)
		base, release, err := s.fetch(ctx, rs, f.report)
		if err != nil {
			f.err = err
			return
		}
		f.base, f.release = base, release
		if _, err := s.Tidy(ctx); err != nil {
			s.cfg.Log.Warn("cannot prune unused images", "error", err)
		}
	}()
	return f
}

func (s *Store) leave(key string, f *flight) {
	s.mu.Lock()
	f.waiting--
	last := f.waiting == 0
	if last && s.flights[key] == f {
		delete(s.flights, key)
	}
	s.mu.Unlock()
	if last {
		f.cancel()
		<-f.done
		f.release()
	}
}

// subscribe sends the fetch's progress to p until stop is called.
func (f *flight) subscribe(p *Progress) (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.listeners[p] = *p
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.listeners, p)
	}
}

func (f *flight) report(message string) {
	f.mu.Lock()
	listeners := slices.Collect(maps.Values(f.listeners))
	f.mu.Unlock()
	for _, p := range listeners {
		p(message)
	}
}
