package qmp

import (
	"context"
	"sync"
	"time"

	goqemu "github.com/digitalocean/go-qemu/qmp"

	"github.com/berthd/berth/internal/lib/wake"
)

// Synthetic events, which this package generates.
const (
	// Broken reports a lost connection. Events may have been missed. The next command reconnects.
	Broken = "BERTH_BROKEN"
	// Missed reports that a slow subscriber has lost events.
	Missed = "BERTH_MISSED"
)

// maxQueue limits a subscriber's queue.
const maxQueue = 256

// Event is an asynchronous QMP event.
type Event struct {
	Name string
	Data map[string]any
	At   time.Time
}

func asEvent(e goqemu.Event) Event {
	return Event{Name: e.Event, Data: e.Data, At: time.Unix(e.Timestamp.Seconds, e.Timestamp.Microseconds*1000)}
}

// Text returns a string field of the event's data, or "".
func (e Event) Text(key string) string {
	s, _ := e.Data[key].(string)
	return s
}

// Events is a subscription.
type Events struct {
	mu     sync.Mutex
	queue  []Event
	notify chan struct{} // signals that the queue is not empty
}

// Next waits for the next event.
func (s *Events) Next(ctx context.Context) (Event, error) {
	for {
		s.mu.Lock()
		if len(s.queue) > 0 {
			e := s.queue[0]
			s.queue = s.queue[1:]
			s.mu.Unlock()
			return e, nil
		}
		s.mu.Unlock()
		select {
		case <-s.notify:
		case <-ctx.Done():
			return Event{}, ctx.Err()
		}
	}
}

func (s *Events) add(e Event) {
	s.mu.Lock()
	if len(s.queue) >= maxQueue {
		s.queue = append(s.queue[:0], Event{Name: Missed, At: e.At})
	}
	s.queue = append(s.queue, e)
	s.mu.Unlock()
	wake.Signal(s.notify)
}

// subscribers is the set of a monitor's subscriptions.
type subscribers struct {
	mu  sync.Mutex
	all map[*Events]bool
}

func (s *subscribers) publish(e Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.all {
		sub.add(e)
	}
}

// Subscribe delivers all subsequent events until cancel is called.
func (m *Monitor) Subscribe() (events *Events, cancel func()) {
	events = &Events{notify: make(chan struct{}, 1)}
	m.subs.mu.Lock()
	defer m.subs.mu.Unlock()
	if m.subs.all == nil {
		m.subs.all = map[*Events]bool{}
	}
	m.subs.all[events] = true
	return events, func() {
		m.subs.mu.Lock()
		defer m.subs.mu.Unlock()
		delete(m.subs.all, events)
	}
}
