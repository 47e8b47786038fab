package bench

import (
	"fmt"
	"math/bits"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
)

// policy places one ask on a contender's fleet.
type policy struct {
	name string
	// visits estimates how many nodes a placement visits in a fleet of n nodes. Slow policies get
	// fewer asks.
	visits func(n int) int
	place  func(s *contender, res *scheduler.Result, ask *scheduler.Ask)
}

func engine(s *contender, res *scheduler.Result, ask *scheduler.Ask) {
	s.one[0] = ask
	scheduler.PlaceInto(res, s.fleet, s.one[:])
}

var enginePolicy = policy{name: "engine", visits: func(int) int { return 1 }, place: engine}

// references lists the reference policies: the full scan, whose results the engine must match, and
// models of other schedulers.
var references = []policy{
	{"full_scan", func(n int) int { return n }, scan},
	// Like Nomad for services: the best of the first log2(n) nodes that fit, in a random order.
	{"log2_sample", func(n int) int { return bits.Len(uint(n)) }, func(s *contender, res *scheduler.Result, ask *scheduler.Ask) {
		scheduler.PlaceSampled(res, s.fleet, ask, bits.Len(uint(s.fleet.Len()))-1, &s.shuffle)
	}},
	// The better of two random nodes that fit.
	{"power_of_two", func(int) int { return 2 }, func(s *contender, res *scheduler.Result, ask *scheduler.Ask) {
		scheduler.PlaceSampled(res, s.fleet, ask, 2, &s.shuffle)
	}},
	// Like kube-scheduler in large clusters: the best of the first 5 % of nodes that fit,
	// continuing where the last search stopped.
	{"sample_5_percent", func(n int) int { return n / 20 }, func(s *contender, res *scheduler.Result, ask *scheduler.Ask) {
		scheduler.PlaceSampled(res, s.fleet, ask, max(s.fleet.Len()/20, 1), &s.round)
	}},
}

// scan places with a full scan.
func scan(s *contender, res *scheduler.Result, ask *scheduler.Ask) {
	s.fleet.Scan(true)
	engine(s, res, ask)
	s.fleet.Scan(false)
}

// shuffle yields the slots in a random order, which it generates lazily.
type shuffle struct {
	random  rng
	order   []int32
	yielded int
}

// Start implements scheduler.Sampler.
func (s *shuffle) Start(slots int) {
	for len(s.order) < slots {
		s.order = append(s.order, int32(len(s.order)))
	}
	s.yielded = 0
}

// Next implements scheduler.Sampler.
func (s *shuffle) Next() (int32, bool) {
	i := s.yielded
	if i == len(s.order) {
		return 0, false
	}
	k := i + s.random.below(len(s.order)-i)
	s.order[i], s.order[k] = s.order[k], s.order[i]
	s.yielded++
	return s.order[i], true
}

// roundRobin yields all slots in order, continuing where the last search stopped.
type roundRobin struct{ at, slots, remaining int32 }

// Start implements scheduler.Sampler.
func (r *roundRobin) Start(slots int) { r.slots, r.remaining = int32(slots), int32(slots) }

// Next implements scheduler.Sampler.
func (r *roundRobin) Next() (int32, bool) {
	if r.remaining == 0 {
		return 0, false
	}
	r.remaining--
	r.at = (r.at + 1) % r.slots
	return r.at, true
}

// contender is a policy with its own copy of the fleet. All contenders get the same stream of
// asks.
type contender struct {
	policy
	w       *benchmark
	fleet   *scheduler.Fleet
	stream  rng // selects arrivals and exits
	shuffle shuffle
	round   roundRobin

	live      []placedAsk
	used      amount
	queue     []int32 // released shapes that will arrive again
	perSlot   []int32 // instances by slot
	jobs      int
	filledOwn bool // the policy filled its own fleet
	// verified is set if each placement is compared with a full scan.
	verified bool

	figures  measurements
	one      [1]*scheduler.Ask
	released []placedAsk        // released in the current slice
	ready    []pendingAsk       // placed in the current slice
	results  []scheduler.Result // one per element of ready; reused
	best     scheduler.Result   // the full scan's result
}

// placedAsk is an ask whose instances hold grants.
type placedAsk struct {
	shape int32
	group *scheduler.Group
	held  []instance
}

// instance is an instance on its node.
type instance struct {
	slot  int32
	grant topology.Grant
}

// pendingAsk is an ask that is about to be placed.
type pendingAsk struct {
	shape int32
	ask   scheduler.Ask
}

// benchmark is the state that all contenders share.
type benchmark struct {
	cfg      *Config
	meter    Meter
	nodes    []*berthv1.Node
	shapes   []shape
	capacity amount
	overhead time.Duration      // cost of one clock reading
	demand   []scheduler.Wanted // GPU demand, equal for all shapes
	span     *scheduler.Group   // spans_left counts how many of these still fit
	gpuSet   *scheduler.Group   // gpu_sets_left counts how many of these still fit; nil without GPUs
}

func (b *benchmark) newContender(p policy, salt uint64) (*contender, error) {
	s := &contender{policy: p, w: b, fleet: scheduler.NewFleet(), stream: rng{b.cfg.Seed}, perSlot: make([]int32, len(b.nodes))}
	s.shuffle.random = rng{b.cfg.Seed ^ salt}
	s.results = make([]scheduler.Result, b.cfg.asksPerSlice())
	for _, n := range b.nodes {
		if _, err := s.fleet.UpsertNode(n); err != nil {
			return nil, err
		}
	}
	s.fleet.SetDemand(b.demand)
	return s, nil
}

// prepare picks a random constraint class for a shape. With -spread, each ask is its own job.
func (c *contender) prepare(shape int32) pendingAsk {
	groups := c.w.shapes[shape].groups
	g := groups[c.stream.below(len(groups))]
	if c.w.cfg.Spread {
		own := *g
		c.jobs++
		own.Key.Job = fmt.Sprintf("%s-%d", own.Key.Job, c.jobs)
		g = &own
	}
	return pendingAsk{shape, scheduler.Ask{Group: g, Count: c.w.cfg.JobSize, Silent: true}}
}

// record records an ask if all its instances were placed, and reverts it otherwise.
func (c *contender) record(r *pendingAsk, res *scheduler.Result) bool {
	if len(res.Placed) < r.ask.Count {
		c.undo(r.ask.Group, res)
		return false
	}
	l := placedAsk{shape: r.shape, group: r.ask.Group, held: make([]instance, len(res.Placed))}
	for i := range l.held {
		l.held[i] = instance{res.Placed[i].Slot, res.Grant(i).Clone()}
	}
	c.live = append(c.live, l)
	c.account(&l, 1)
	return true
}

// undo releases the placements of a result.
func (c *contender) undo(g *scheduler.Group, res *scheduler.Result) {
	for i := range res.Placed {
		c.fleet.Release(g, res.Placed[i].Slot, res.Grant(i))
	}
}

func (c *contender) account(l *placedAsk, sign int32) {
	c.used.add(c.w.shapes[l.shape].perInstance, int64(sign)*int64(len(l.held)))
	for i := range l.held {
		c.perSlot[l.held[i].slot] += sign
	}
}

// pick removes a random ask from c.live and returns it.
func (c *contender) pick() placedAsk {
	k := c.stream.below(len(c.live))
	l := c.live[k]
	last := len(c.live) - 1
	c.live[k], c.live[last] = c.live[last], placedAsk{}
	c.live = c.live[:last]
	return l
}

func (c *contender) release(l *placedAsk) {
	for i := range l.held {
		c.fleet.Release(l.group, l.held[i].slot, &l.held[i].grant)
	}
}

// copyFrom copies the placements of another contender.
func (c *contender) copyFrom(o *contender) {
	for i := range o.live {
		for k := range o.live[i].held {
			h := &o.live[i].held[k]
			c.fleet.Hold(o.live[i].group, h.slot, &h.grant)
		}
	}
	c.live = append(c.live, o.live...)
	c.queue = append(c.queue, o.queue...)
	copy(c.perSlot, o.perSlot)
	c.used, c.stream, c.jobs = o.used, o.stream, o.jobs
}
