package bench

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/scheduler"
)

// queueLength is the length of the queue of released asks. The queue keeps an ask from finding the gap
// that an identical one has just left.
const queueLength = 128

// fill places random shapes until the given fraction of the fleet's CPU or memory is in use. GPUs
// and hugepages never exceed that fraction.
func (s *contender) fill(part float64) {
	const maxFailures = 200 // consecutive asks that do not fit
	refused := 0
	for refused < maxFailures && !s.reached(part) {
		shape := int32(s.stream.below(len(s.w.shapes)))
		after := s.used
		after.add(s.w.shapes[shape].perInstance, int64(s.w.cfg.JobSize))
		if scarce(after, s.w.capacity) > part {
			refused++
			continue
		}
		r := s.prepare(shape)
		res := &s.results[len(s.live)%len(s.results)] // grows every buffer before the measurement
		if s.place(s, res, &r.ask); s.record(&r, res) {
			refused = 0
		} else {
			refused++
		}
	}
}

// reached reports whether the given fraction of CPU or memory is in use.
func (s *contender) reached(part float64) bool {
	return amount{milli: s.w.capacity.milli, memory: s.w.capacity.memory}.used(s.used) >= part
}

func scarce(used, of amount) float64 { return amount{gpus: of.gpus, pages: of.pages}.used(used) }

// settle releases and places asks until the given fraction of the fleet is in use.
func (s *contender) settle(part float64) {
	for len(s.live) > 0 && s.reached(part) {
		l := s.pick()
		s.release(&l)
		s.account(&l, -1)
	}
	s.fill(part)
}

// slice releases n asks and places n. Most slices measure all releases and then all placements.
// Every fourth alternates them one by one, to measure single placements.
func (s *contender) slice(n, number int, shadow *contender) {
	if n = min(n, len(s.live)); n == 0 {
		return
	}
	s.figures.asks += n
	s.released, s.ready = s.released[:0], s.ready[:0]
	for range n {
		l := s.pick()
		s.account(&l, -1)
		s.queue = append(s.queue, l.shape)
		s.released = append(s.released, l)
	}
	for range n {
		k, last := s.stream.below(len(s.queue)), len(s.queue)-1
		s.ready = append(s.ready, s.prepare(s.queue[k]))
		s.queue[k] = s.queue[last]
		s.queue = s.queue[:last]
	}
	switch {
	case s.verified || number%4 == 3:
		s.alternate(shadow)
	case number%countEvery == 0:
		mallocs, placed := s.w.meter.Mallocs(), s.figures.placed
		s.batched()
		s.figures.mallocs += s.w.meter.Mallocs() - mallocs
		s.figures.counted += s.figures.placed - placed
	default:
		s.batched()
	}
	for i := range s.ready {
		if !s.record(&s.ready[i], &s.results[i]) {
			s.figures.unplaced++
			s.queue = append(s.queue, s.ready[i].shape)
		}
	}
}

// batched measures all releases of a slice, and then all placements.
func (s *contender) batched() {
	m, f := &s.w.meter, &s.figures
	start := m.CPU()
	for i := range s.released {
		s.release(&s.released[i])
	}
	s.fleet.CatchUp()
	released := m.CPU()
	for i := range s.ready {
		s.place(s, &s.results[i], &s.ready[i].ask)
	}
	placed := m.CPU()
	f.releaseCPU += released - start - s.w.overhead
	f.placeCPU += placed - released - s.w.overhead
	for i := range s.released {
		f.released += len(s.released[i].held)
	}
	for i := range s.ready {
		f.placed += len(s.results[i].Placed)
	}
}

// alternate alternates releases and placements, and measures each.
func (s *contender) alternate(shadow *contender) {
	m, f := &s.w.meter, &s.figures
	for i := range s.ready {
		start := m.CPU()
		s.release(&s.released[i])
		s.fleet.CatchUp()
		f.releaseCPU += m.CPU() - start - s.w.overhead
		f.released += len(s.released[i].held)
		if shadow != nil {
			shadow.release(&s.released[i])
		}
		ask, res := &s.ready[i].ask, &s.results[i]
		if s.verified && shadow == nil {
			scan(s, &s.best, ask)
			s.undo(ask.Group, &s.best)
		}
		start = m.CPU()
		s.place(s, res, ask)
		took := m.CPU() - start - s.w.overhead
		if n := len(res.Placed); n > 0 {
			f.placeCPU += took
			f.placed += n
			f.single = append(f.single, int32(min(took/time.Duration(n), 1<<31-1)))
		}
		switch {
		case shadow != nil:
			s.compare(shadow, ask, res)
		case s.verified:
			s.count(res, &s.best)
		}
	}
}

// count counts the instances whose node or grant differs from the expected one.
func (s *contender) count(got, want *scheduler.Result) {
	n := max(len(got.Placed), len(want.Placed))
	s.figures.compared += n
	for i := range n {
		if i >= len(got.Placed) || i >= len(want.Placed) || got.Placed[i].Slot != want.Placed[i].Slot || !proto.Equal(got.Assignment(i), want.Assignment(i)) {
			s.figures.mismatches++
		}
	}
}

// compare places an ask on the shadow's identical fleet and compares every instance. It then
// applies the contender's placements to the shadow.
func (s *contender) compare(shadow *contender, ask *scheduler.Ask, got *scheduler.Result) {
	want := &shadow.results[0]
	shadow.place(shadow, want, ask)
	s.count(got, want)
	shadow.undo(ask.Group, want)
	if len(got.Placed) < ask.Count {
		return // the contender reverts the whole ask
	}
	for i := range got.Placed {
		shadow.fleet.Hold(ask.Group, got.Placed[i].Slot, got.Grant(i))
	}
}
