package controller

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/lib/delay"
)

// item is a key that is queued, running or waiting for its timer. Other keys use no memory.
type item[K comparable] struct {
	key     K
	due     bool // the key is in ready, or will be when its current run ends
	running bool
	timer   *time.Timer

	// Only the worker that runs the key changes these.
	backoff *delay.Backoff // nil unless the last run failed
	logged  atomic.Value   // the text of the last run's error
}

// queue is a FIFO queue that holds each key at most once. Keys can be added before it is opened.
type queue[K comparable] struct {
	mu      sync.Mutex
	changed sync.Cond
	items   map[K]*item[K]
	ready   []*item[K]
	depth   prometheus.Gauge // nil until the queue is opened
	closed  bool
}

func (q *queue[K]) open(depth prometheus.Gauge) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changed.L, q.depth = &q.mu, depth
	depth.Add(float64(len(q.ready)))
}

// close discards all keys, and makes take return nil.
func (q *queue[K]) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, it := range q.items {
		it.stopTimer()
	}
	q.depth.Sub(float64(len(q.ready)))
	q.items, q.ready, q.closed = nil, nil, true
	q.changed.Broadcast()
}

func (it *item[K]) stopTimer() {
	if it.timer != nil {
		it.timer.Stop()
		it.timer = nil
	}
}

func (q *queue[K]) add(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	if q.items == nil {
		q.items = map[K]*item[K]{}
	}
	it := q.items[key]
	if it == nil {
		it = &item[K]{key: key}
		q.items[key] = it
	}
	it.stopTimer()
	if !it.due && !it.running {
		q.push(it)
	}
	it.due = true
}

func (q *queue[K]) push(it *item[K]) {
	q.ready = append(q.ready, it)
	if q.depth != nil {
		q.depth.Inc()
		q.changed.Signal()
	}
}

// take waits for the next key. The caller must pass it to done.
func (q *queue[K]) take() *item[K] {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.ready) == 0 {
		if q.closed {
			return nil
		}
		q.changed.Wait()
	}
	it := q.ready[0]
	q.ready[0], q.ready = nil, q.ready[1:]
	q.depth.Dec()
	it.due, it.running = false, true
	return it
}

// done ends a key's run, and adds the key again after a positive delay.
func (q *queue[K]) done(it *item[K], again time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	it.running = false
	switch {
	case q.closed:
	case it.due:
		q.push(it)
	case again > 0:
		it.timer = time.AfterFunc(again, func() { q.add(it.key) })
	default:
		delete(q.items, it.key)
	}
}
