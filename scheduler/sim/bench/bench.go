// Package bench measures placement under steady churn on a generated fleet. Berth's scheduler (the
// engine) and the reference policies take turns, each on its own copy of the fleet with the same
// stream of asks. The package is deterministic apart from the caller's Meter.
package bench

import (
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Config describes a benchmark run.
type Config struct {
	Nodes   int     `json:"nodes"`
	Cells   string  `json:"cells"` // mixed, 1, 2, 4, 8
	Asks    int     `json:"asks"`  // number of asks placed during the measurement
	Shapes  int     `json:"shapes"`
	Util    float64 `json:"util"` // fraction of CPU or memory in use
	JobSize int     `json:"job_size"`
	Classes int     `json:"classes"` // constraint classes; 0 for no constraints
	Spread  bool    `json:"spread"`
	Verify  bool    `json:"verify"`
	Seed    uint64  `json:"seed"`
	// References names the reference policies to measure. Nil selects all of them, and an empty
	// list selects none.
	References []string `json:"-"`
}

// Limits of a Config.
const (
	maxNodes  = 1 << 20
	maxShapes = 4096
	maxClass  = 256
)

// Check returns an error that names the flag of an invalid setting.
func (c *Config) Check() error {
	_, err := hardwareOf(c.Cells)
	switch {
	case err != nil:
		return fmt.Errorf("-cells: %w", err)
	case c.Nodes < 1 || c.Nodes > maxNodes:
		return fmt.Errorf("-nodes: %d is not between 1 and %d", c.Nodes, maxNodes)
	case c.Asks < 1:
		return fmt.Errorf("-asks: must be at least 1, got %d", c.Asks)
	case c.Shapes < 1 || c.Shapes > maxShapes:
		return fmt.Errorf("-shapes: %d is not between 1 and %d", c.Shapes, maxShapes)
	case !(c.Util > 0 && c.Util <= 1):
		return fmt.Errorf("-util: must be above 0 and at most 1, got %v", c.Util)
	case c.JobSize < 1 || c.JobSize > 100_000:
		return fmt.Errorf("-job-size: %d is not between 1 and 100000", c.JobSize)
	case c.Classes < 0 || c.Classes > maxClass:
		return fmt.Errorf("-classes: %d is not between 0 and %d", c.Classes, maxClass)
	}
	for _, name := range c.References {
		if referenceNamed(name) == nil {
			return fmt.Errorf("-references: unknown policy %q: use full_scan, log2_sample, power_of_two or sample_5_percent", name)
		}
	}
	return nil
}

func (c *Config) asksPerSlice() int { return max(perSlice/c.JobSize, 1) }

func referenceNamed(name string) *policy {
	for i := range references {
		if references[i].name == name {
			return &references[i]
		}
	}
	return nil
}

const (
	// perSlice is the number of the engine's placements in a slice, which is a batch that is timed
	// as a whole.
	perSlice = 64
	// perTurn is the number of consecutive slices that one contender runs, which takes a few
	// milliseconds. With much shorter turns, the results would mostly measure refilling the CPU
	// caches after the other contenders.
	perTurn = 32
	// countEvery is the interval, in slices, at which heap allocations are counted. Counting them
	// stops the world.
	countEvery = 16
	// visitsPerSlice limits the nodes that a reference policy visits in a slice, so slow policies
	// place fewer asks.
	visitsPerSlice = perSlice * 256
	// maxWarmup is the maximum number of warm-up slices.
	maxWarmup = 64
	// maxVisits is the budget of node visits for a reference policy to fill its own fleet and
	// place every ask. A policy that would exceed it starts from a copy of the engine's fleet and
	// places fewer asks.
	maxVisits = 120_000_000
	// fragmentationUtil is the utilisation at which fragmentation is measured.
	fragmentationUtil = 0.7
)

// Run runs the benchmark and calls progress as it enters each phase.
func Run(cfg Config, meter Meter, progress func(format string, args ...any)) (*Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	w, err := newBenchmark(&cfg, meter)
	if err != nil {
		return nil, err
	}
	result := &Result{Config: cfg, Reference: map[string]*Figures{}}
	primary, err := w.buildEngine(result, progress)
	if err != nil {
		return nil, err
	}
	contenders, err := w.referenceContenders(primary, progress)
	if err != nil {
		return nil, err
	}
	contenders = append([]*contender{primary}, contenders...)
	if err := w.churn(contenders, progress); err != nil {
		return nil, err
	}
	for _, s := range contenders {
		progress("measuring the fragmentation of %s", s.name)
		out := result.Engine
		if s != primary {
			out = &Figures{}
			result.Reference[s.name] = out
		}
		s.summarise(out, result.Engine)
	}
	return result, nil
}

func newBenchmark(cfg *Config, meter Meter) (*benchmark, error) {
	types, err := hardwareOf(cfg.Cells)
	if err != nil {
		return nil, err
	}
	d := &rng{cfg.Seed}
	w := &benchmark{cfg: cfg, meter: meter, nodes: drawNodes(cfg.Nodes, cfg.Classes, types, d)}
	w.overhead, w.capacity = overhead(meter.CPU), capacityOf(w.nodes)
	if w.shapes, err = drawShapes(cfg, types, d); err != nil {
		return nil, err
	}
	for _, s := range w.shapes {
		for _, g := range s.groups {
			w.demand = append(w.demand, scheduler.Wanted{Group: g, Count: cfg.JobSize})
		}
	}
	o := limitsOf(types)
	plain := &Config{JobSize: 1}
	spanCores := uint32(o.cores * min(2, o.cells))
	w.span, err = compile("span", &berthv1.Task{Name: "main", Driver: "exec", Resources: &berthv1.Resources{
		Cores: spanCores, MemoryMib: uint64(spanCores) * gib}}, &berthv1.TopologyPolicy{Policy: "restricted"}, 0, plain)
	if err == nil && o.gpus {
		w.gpuSet, err = compile("gpu-set", &berthv1.Task{Name: "main", Driver: "exec", Resources: &berthv1.Resources{
			Cores: 8, MemoryMib: 32 * gib, Devices: []*berthv1.DeviceAsk{{Kind: "gpu", Count: 4}}}},
			&berthv1.TopologyPolicy{Policy: "restricted"}, 0, plain)
	}
	return w, err
}

// buildEngine builds and fills the engine's contender, and measures its memory use.
func (b *benchmark) buildEngine(result *Result, progress func(string, ...any)) (*contender, error) {
	progress("building %d nodes with %d NUMA cells in total (-cells %s)", b.cfg.Nodes, b.cells(), b.cfg.Cells)
	before := b.meter.Heap()
	start := b.meter.CPU()
	s, err := b.newContender(enginePolicy, 0)
	if err != nil {
		return nil, err
	}
	built := b.meter.CPU() - start
	empty := b.meter.Heap()
	progress("filling the cluster to %.0f %%", b.cfg.Util*100)
	s.start()
	result.Allocs, result.Engine = s.allocs(), &Figures{BytesPerNode: float64(empty-min(before, empty)) / float64(b.cfg.Nodes)}
	return s, s.measureMemory(result.Engine, built)
}

// measureMemory measures the memory of a copy of the filled fleet, and the time to build its indexes.
func (c *contender) measureMemory(out *Figures, built time.Duration) error {
	c.w.meter.Heap()
	copied, err := c.w.newContender(enginePolicy, 0)
	if err != nil {
		return err
	}
	empty := c.w.meter.Heap()
	copied.copyFrom(c)
	copied.live, copied.queue = nil, nil
	full := c.w.meter.Heap()
	if n := c.allocs(); n > 0 {
		out.BytesPerAlloc = float64(full-min(empty, full)) / float64(n)
	}
	placeEachShape := func() time.Duration {
		start := c.w.meter.CPU()
		for i := range c.w.shapes {
			for _, g := range c.w.shapes[i].groups {
				ask := scheduler.Ask{Group: g, Count: 1, Silent: true}
				engine(copied, &copied.results[0], &ask)
				copied.undo(g, &copied.results[0])
			}
		}
		return c.w.meter.CPU() - start
	}
	first := placeEachShape()
	out.IndexBuildMS = max(first-placeEachShape(), 0).Seconds() * 1000
	out.FleetBuildMS = built.Seconds() * 1000
	indexed := c.w.meter.Heap()
	out.IndexBytesPerNode = float64(indexed-min(indexed, full)) / float64(c.w.cfg.Nodes)
	_ = copied.fleet.Len() // keeps the copy alive
	return nil
}

func (b *benchmark) cells() int {
	n := 0
	for _, node := range b.nodes {
		n += len(node.GetHardware().GetCells())
	}
	return n
}

func (c *contender) allocs() int {
	n := 0
	for i := range c.live {
		n += len(c.live[i].held)
	}
	return n
}

// referenceContenders builds a contender for each reference policy. Slow policies start from a
// copy of the engine's fleet.
func (b *benchmark) referenceContenders(first *contender, progress func(string, ...any)) ([]*contender, error) {
	var contenders []*contender
	for i := range references {
		p := references[i]
		if b.cfg.References != nil && !slices.Contains(b.cfg.References, p.name) {
			continue
		}
		s, err := b.newContender(p, uint64(i)+1)
		if err != nil {
			return nil, err
		}
		if p.visits(b.cfg.Nodes)*(first.allocs()+b.cfg.Asks*b.cfg.JobSize) <= maxVisits {
			progress("filling the cluster for %s", p.name)
			s.start()
		} else {
			s.copyFrom(first)
		}
		contenders = append(contenders, s)
	}
	return contenders, nil
}

// churn runs the contenders in turns until the engine has placed all asks.
func (b *benchmark) churn(contenders []*contender, progress func(string, ...any)) error {
	asks := b.cfg.asksPerSlice()
	all := (b.cfg.Asks + asks - 1) / asks
	b.warm(contenders, min(all/8, maxWarmup))
	shadow, err := b.verify(contenders)
	if err != nil {
		return err
	}
	for first := 0; first < all; first += perTurn {
		if first%max(all/10, 1) < perTurn {
			progress("placed %d of %d asks", first*asks, b.cfg.Asks)
		}
		for i, s := range contenders {
			for number := first; number < min(first+perTurn, all); number++ {
				if n := min(asks, b.cfg.Asks-number*asks); i == 0 {
					s.slice(n, number, shadow)
				} else {
					s.slice(min(n, s.perSlice()), number, nil)
				}
			}
		}
	}
	return nil
}

// verify enables the comparison with a full scan, if configured. It returns the shadow contender,
// which repeats the engine's placements with a full scan. Verification distorts the count of heap
// allocations, so verify counts them first.
func (b *benchmark) verify(contenders []*contender) (*contender, error) {
	if !b.cfg.Verify {
		return nil, nil
	}
	for _, s := range contenders {
		for number := range 3 {
			s.slice(min(b.cfg.asksPerSlice(), s.perSlice()), number*countEvery, nil)
		}
		s.figures = measurements{mallocs: s.figures.mallocs, counted: s.figures.counted}
		s.verified = true
	}
	shadow, err := b.newContender(references[0], 99)
	if err == nil {
		shadow.copyFrom(contenders[0])
	}
	return shadow, err
}

// warm runs slices without measuring them, so that reusable buffers grow to their final size.
func (b *benchmark) warm(contenders []*contender, count int) {
	for _, s := range contenders {
		for number := range count {
			s.slice(min(b.cfg.asksPerSlice(), s.perSlice()), number, nil)
		}
		s.figures = measurements{}
	}
}

// perSlice returns the number of asks in a slice. A contender that filled its own fleet places
// every ask, so that its fragmentation can be compared with that of the engine.
func (c *contender) perSlice() int {
	if c.filledOwn {
		return perSlice
	}
	return max(visitsPerSlice/max(c.visits(c.w.cfg.Nodes)*c.w.cfg.JobSize, 1), 1)
}

// start fills the fleet and the queue of waiting asks.
func (c *contender) start() {
	c.filledOwn = true
	c.fill(c.w.cfg.Util)
	for range min(queueLength, len(c.live)/2) {
		l := c.pick()
		c.release(&l)
		c.account(&l, -1)
		c.queue = append(c.queue, l.shape)
	}
}
