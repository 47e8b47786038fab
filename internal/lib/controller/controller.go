// Package controller runs level-triggered reconciliation on servers and agents.
//
// A Controller is a Reconcile function and the Sources that name the keys to reconcile. A key is
// never reconciled concurrently with itself, and a key that is added during its reconciliation is
// reconciled again. A failure or a panic affects only its key, which is retried with backoff.
//
// Package server/internal/core/controllers provides sources for the replicated state, and package
// agent/internal/core/resources for the resources of a node.
package controller

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/lib/startup"
)

const (
	firstBackoff      = 100 * time.Millisecond
	defaultMaxBackoff = time.Minute
)

// Source adds every key when it starts, and then the keys that change, until ctx is cancelled. It
// may return early if it has no more keys. A source that panics is restarted.
type Source[K comparable] func(ctx context.Context, add func(K))

// Once is the source of a controller with a single key that schedules its own next run.
func Once(_ context.Context, add func(struct{})) { add(struct{}{}) }

// Controller reconciles keys. If K implements slog.LogValuer, its group is added to log records.
// The fields must not change after the first call of a method.
type Controller[K comparable] struct {
	// Name is the label of the metrics.
	Name string
	Log  *slog.Logger
	// Reconcile compares a key's desired and actual state, and corrects the difference. The key's
	// object may no longer exist. If again is positive, the key is reconciled again after at most
	// that long. Each result replaces the timer of the previous one.
	Reconcile func(ctx context.Context, key K) (again time.Duration, err error)
	Sources   []Source[K]
	// Workers is the number of keys that are reconciled concurrently. Default: 1.
	Workers int
	// MaxBackoff limits the delay after a failure, which doubles from 100 ms. Default: 1 min.
	MaxBackoff time.Duration
	// Resync is the interval at which the sources are restarted, and so add every key. 0: never.
	Resync time.Duration
	// Panics is the component that panics are counted under. Default: panics.Controller.
	Panics panics.Component

	queue queue[K]
}

// Add queues a key, and cuts short any delay that the key is waiting for. It never blocks.
func (c *Controller[K]) Add(key K) { c.queue.add(key) }

// Run reconciles until ctx is cancelled, and waits for the calls in flight. Call it only once.
func (c *Controller[K]) Run(ctx context.Context) {
	m := metricsOf(c.Name)
	c.queue.open(m.depth)
	stop := context.AfterFunc(ctx, c.queue.close)
	defer stop()
	var wg sync.WaitGroup
	for _, source := range c.Sources {
		wg.Go(func() {
			Supervise(ctx, c.Log, c.Name, func(ctx context.Context) error { c.feed(ctx, source); return nil })
		})
	}
	// Most controllers never need all of their workers, so another starts only when none is idle.
	var started, idle atomic.Int64
	var addWorker func()
	addWorker = func() {
		if started.Add(1) > int64(max(c.Workers, 1)) {
			return
		}
		idle.Add(1)
		wg.Go(func() {
			for it := c.queue.take(); it != nil; it = c.queue.take() {
				if idle.Add(-1) == 0 {
					addWorker()
				}
				c.queue.done(it, c.process(ctx, it, m))
				idle.Add(1)
			}
		})
	}
	addWorker()
	wg.Wait()
}

func (c *Controller[K]) feed(ctx context.Context, source Source[K]) {
	if c.Resync <= 0 {
		source(ctx, c.Add)
		return
	}
	for ctx.Err() == nil {
		func() {
			period, cancel := context.WithTimeout(ctx, c.Resync)
			defer cancel()
			source(period, c.Add)
			<-period.Done()
		}()
	}
}

// process reconciles a key, and returns the delay until its next run, or 0.
func (c *Controller[K]) process(ctx context.Context, it *item[K], m metrics) (again time.Duration) {
	if ctx.Err() != nil {
		return 0
	}
	attrs := []any{"controller", c.Name}
	if key, ok := any(it.key).(slog.LogValuer); ok {
		attrs = append(attrs, slog.Any("", key))
	}
	var err error
	start := time.Now()
	panicked := panics.Catch(c.Log, cmp.Or(c.Panics, panics.Controller), func() { again, err = c.Reconcile(ctx, it.key) }, attrs...)
	m.duration.Observe(time.Since(start).Seconds())
	if err = cmp.Or(panicked, err); err == nil || ctx.Err() != nil {
		it.backoff = nil
		it.logged.Store("")
		return again
	}
	m.errors.Inc()
	if text := err.Error(); it.logged.Swap(text) != text {
		persists := startup.While(func() bool { return it.logged.Load() == text })
		c.Log.Warn("reconciliation failed; retrying", append(attrs, "error", err, "while", persists)...)
	}
	if it.backoff == nil {
		it.backoff = delay.Doubling(firstBackoff, cmp.Or(c.MaxBackoff, defaultMaxBackoff))
	}
	return it.backoff.NextBackOff()
}

// Key identifies a resource of a known kind. Namespace is empty if the kind's scope is the cluster.
type Key struct{ Namespace, Name string }

// LogValue implements slog.LogValuer.
func (k Key) LogValue() slog.Value {
	return slog.GroupValue(slog.String("namespace", k.Namespace), slog.String("name", k.Name))
}
