package bench

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/scheduler"
)

// queueLength is the number of released asks that wait to be placed again. The delay prevents an
// ask from simply reusing the capacity that an identical ask has just released.
const queueLength = 128

// fill places random shapes until the given fraction of the fleet's CPU or memory is in use. GPUs
// and hugepages never exceed that fraction.
func (c *contender) fill(part float64) {
	const maxFailures = 200 // consecutive asks that do not fit
	refused := 0
	for refused < maxFailures && !c.reached(part) {
		shape := int32(c.stream.below(len(c.w.shapes)))
		after := c.used
		after.add(c.w.shapes[shape].perInstance, int64(c.w.cfg.JobSize))
		if scarce(after, c.w.capacity) > part {
			refused++
			continue
		}
		r := c.prepare(shape)
		res := &c.results[len(c.live)%len(c.results)] // grows every buffer before the measurement
		if c.place(c, res, &r.ask); c.record(&r, res) {
			refused = 0
		} else {
			refused++
		}
	}
}

// reached reports whether the given fraction of CPU or memory is in use.
func (c *contender) reached(part float64) bool {
	return amount{milli: c.w.capacity.milli, memory: c.w.capacity.memory}.used(c.used) >= part
}

func scarce(used, capacity amount) float64 {
	return amount{gpus: capacity.gpus, pages: capacity.pages}.used(used)
}

// settle releases and places asks until the given fraction of the fleet is in use.
func (c *contender) settle(part float64) {
	for len(c.live) > 0 && c.reached(part) {
		l := c.pick()
		c.release(&l)
		c.account(&l, -1)
	}
	c.fill(part)
}

// slice releases n asks and places n asks. Most slices time all releases together and then all
// placements together. Every fourth slice alternates between releasing and placing, to time single
// placements.
func (c *contender) slice(n, number int, shadow *contender) {
	if n = min(n, len(c.live)); n == 0 {
		return
	}
	c.figures.asks += n
	c.released, c.ready = c.released[:0], c.ready[:0]
	for range n {
		l := c.pick()
		c.account(&l, -1)
		c.queue = append(c.queue, l.shape)
		c.released = append(c.released, l)
	}
	for range n {
		k, last := c.stream.below(len(c.queue)), len(c.queue)-1
		c.ready = append(c.ready, c.prepare(c.queue[k]))
		c.queue[k] = c.queue[last]
		c.queue = c.queue[:last]
	}
	switch {
	case c.verified || number%4 == 3:
		c.alternate(shadow)
	case number%countEvery == 0:
		mallocs, placed := c.w.meter.Mallocs(), c.figures.placed
		c.measureBatch()
		c.figures.mallocs += c.w.meter.Mallocs() - mallocs
		c.figures.counted += c.figures.placed - placed
	default:
		c.measureBatch()
	}
	for i := range c.ready {
		if !c.record(&c.ready[i], &c.results[i]) {
			c.figures.unplaced++
			c.queue = append(c.queue, c.ready[i].shape)
		}
	}
}

// measureBatch measures all releases of a slice, and then all placements.
func (c *contender) measureBatch() {
	m, f := &c.w.meter, &c.figures
	start := m.CPU()
	for i := range c.released {
		c.release(&c.released[i])
	}
	c.fleet.CatchUp()
	released := m.CPU()
	for i := range c.ready {
		c.place(c, &c.results[i], &c.ready[i].ask)
	}
	placed := m.CPU()
	f.releaseCPU += released - start - c.w.overhead
	f.placeCPU += placed - released - c.w.overhead
	for i := range c.released {
		f.released += len(c.released[i].held)
	}
	for i := range c.ready {
		f.placed += len(c.results[i].Placed)
	}
}

// alternate alternates between releasing and placing an ask, and times each operation.
func (c *contender) alternate(shadow *contender) {
	m, f := &c.w.meter, &c.figures
	for i := range c.ready {
		start := m.CPU()
		c.release(&c.released[i])
		c.fleet.CatchUp()
		f.releaseCPU += m.CPU() - start - c.w.overhead
		f.released += len(c.released[i].held)
		if shadow != nil {
			shadow.release(&c.released[i])
		}
		ask, res := &c.ready[i].ask, &c.results[i]
		if c.verified && shadow == nil {
			scan(c, &c.best, ask)
			c.undo(ask.Group, &c.best)
		}
		start = m.CPU()
		c.place(c, res, ask)
		took := m.CPU() - start - c.w.overhead
		if n := len(res.Placed); n > 0 {
			f.placeCPU += took
			f.placed += n
			f.single = append(f.single, int32(min(took/time.Duration(n), 1<<31-1)))
		}
		switch {
		case shadow != nil:
			c.compare(shadow, ask, res)
		case c.verified:
			c.countMismatches(res, &c.best)
		}
	}
}

// countMismatches counts the instances whose node or grant differs from the expected one.
func (c *contender) countMismatches(got, want *scheduler.Result) {
	n := max(len(got.Placed), len(want.Placed))
	c.figures.compared += n
	for i := range n {
		if i >= len(got.Placed) || i >= len(want.Placed) || got.Placed[i].Slot != want.Placed[i].Slot || !proto.Equal(got.Assignment(i), want.Assignment(i)) {
			c.figures.mismatches++
		}
	}
}

// compare places an ask on shadow, which has an identical fleet, and compares every instance with
// got. It then applies the placements in got to shadow, to keep the fleets identical.
func (c *contender) compare(shadow *contender, ask *scheduler.Ask, got *scheduler.Result) {
	want := &shadow.results[0]
	shadow.place(shadow, want, ask)
	c.countMismatches(got, want)
	shadow.undo(ask.Group, want)
	if len(got.Placed) < ask.Count {
		return // the contender reverts the whole ask
	}
	for i := range got.Placed {
		shadow.fleet.Hold(ask.Group, got.Placed[i].Slot, got.Grant(i))
	}
}
