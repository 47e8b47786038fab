package simulator

import (
	"cmp"
	"container/heap"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
)

// These delays take no noticeable time. They order what happens on a server after an exit or a preemption.
const (
	// commitDelay passes between a job's last exit and the record that it has finished.
	commitDelay = time.Nanosecond
	// stopDelay passes until the victims of a preemption have exited.
	stopDelay = 10 * time.Nanosecond
)

// event is the exit of an allocation, or else a call of run.
type event struct {
	at    time.Time
	order uint64
	exits *allocation
	run   func()
}

// events is a heap. Events at the same time keep the order in which they were added.
type events []event

func (h events) Len() int { return len(h) }
func (h events) Less(i, j int) bool {
	return cmp.Or(h[i].at.Compare(h[j].at), cmp.Compare(h[i].order, h[j].order)) < 0
}
func (h events) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *events) Push(x any)   { *h = append(*h, x.(event)) }
func (h *events) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last], *h = event{}, (*h)[:last]
	return e
}

func (s *simulation) add(e event) {
	s.lastEvent++
	e.order = s.lastEvent
	heap.Push(&s.events, e)
}

// at calls run at a time, or immediately if that time has come.
func (s *simulation) at(t time.Time, run func()) {
	if !t.After(s.now) {
		run()
		return
	}
	s.add(event{at: t, run: run})
}

// hasEvents reports whether anything happens before the end of the simulation.
func (s *simulation) hasEvents() bool {
	return len(s.events) > 0 && (s.cfg.Until.IsZero() || s.events[0].at.Before(s.cfg.Until))
}

// advance moves the clock to the next event, and applies all events of that time.
func (s *simulation) advance() {
	s.now = s.events[0].at
	s.changed()
	s.chargePast()
	s.joinTimeouts()
	for len(s.events) > 0 && !s.events[0].at.After(s.now) {
		if e := heap.Pop(&s.events).(event); e.exits != nil {
			s.exit(e.exits)
		} else {
			e.run()
		}
	}
	s.admitArrivals()
}

// joinTimeouts moves the timeouts within queuepolicy.TimeoutWindow to now, if their job has one now.
func (s *simulation) joinTimeouts() {
	var near []event
	for len(s.events) > 0 && s.events[0].at.Sub(s.now) <= queuepolicy.TimeoutWindow {
		near = append(near, heap.Pop(&s.events).(event))
	}
	due := map[*entry]bool{}
	for _, e := range near { // in the order of time
		if a := e.exits; a != nil && !a.Ending && e.at.Equal(a.Deadline) && (due[a.entry] || e.at.Equal(s.now)) {
			e.at, due[a.entry] = s.now, true
		}
		heap.Push(&s.events, e)
	}
}
