package bench

import "github.com/berthd/berth/scheduler"

// Result is the outcome of a benchmark run.
type Result struct {
	Config
	// Allocs is the number of instances on the fleet during the measurement.
	Allocs    int                 `json:"allocs"`
	Engine    *Figures            `json:"engine"`
	Reference map[string]*Figures `json:"reference"`
}

// Figures holds one policy's measurements. Measurements that were skipped are null in JSON.
type Figures struct {
	PlaceCPUNS   float64 `json:"place_cpu_ns"`
	ReleaseCPUNS float64 `json:"release_cpu_ns"`
	PlaceP50NS   float64 `json:"place_p50_ns"`
	PlaceP99NS   float64 `json:"place_p99_ns"`
	// AllocsPerOp counts the heap allocations of one placement and one release.
	AllocsPerOp float64 `json:"allocs_per_op"`
	// The fleet's memory use is the same for all policies. Only the engine has indexes.
	BytesPerNode      float64 `json:"bytes_per_node"`
	IndexBytesPerNode float64 `json:"index_bytes_per_node"`
	BytesPerAlloc     float64 `json:"bytes_per_alloc"`
	FleetBuildMS      float64 `json:"fleet_build_ms"`
	IndexBuildMS      float64 `json:"index_build_ms"`
	// With -verify, Mismatches counts how many of the Compared placements differ from a full scan.
	Mismatches *int `json:"mismatches"`
	Compared   int  `json:"compared"`
	// Asks is the number of measured asks, Unplaced is the number that did not fit, and Placed is
	// the number of placed instances.
	Asks     int `json:"asks"`
	Placed   int `json:"placed"`
	Unplaced int `json:"unplaced"`
	// The fragmentation figures are nil if the policy was too slow to fill its own fleet and place
	// every ask.
	EmptyNodesAt70 *int `json:"empty_nodes_at_70"`
	SpansLeft      *int `json:"spans_left"`
	GPUSetsLeft    *int `json:"gpu_sets_left"`
}

// summarise computes the figures, and then measures fragmentation.
func (c *contender) summarise(out, engine *Figures) {
	out.BytesPerNode, out.BytesPerAlloc, out.FleetBuildMS = engine.BytesPerNode, engine.BytesPerAlloc, engine.FleetBuildMS
	f := &c.figures
	per := func(total float64, n int) float64 { return max(total, 0) / float64(max(n, 1)) }
	out.PlaceCPUNS = per(float64(f.placeCPU), f.placed)
	out.ReleaseCPUNS = per(float64(f.releaseCPU), f.released)
	out.PlaceP50NS, out.PlaceP99NS = f.quantile(0.5), f.quantile(0.99)
	out.AllocsPerOp = per(float64(f.mallocs), f.counted)
	out.Asks, out.Placed, out.Unplaced = f.asks, f.placed, f.unplaced
	if c.w.cfg.Verify {
		out.Mismatches, out.Compared = &f.mismatches, f.compared
	}
	if !c.filledOwn {
		return
	}
	c.settle(fragmentationUtil)
	empty := 0
	for _, n := range c.perSlot {
		if n == 0 {
			empty++
		}
	}
	out.EmptyNodesAt70 = &empty
	spans := c.fitting(c.w.span)
	out.SpansLeft = &spans
	if c.w.gpuSet != nil {
		sets := c.fitting(c.w.gpuSet)
		out.GPUSetsLeft = &sets
	}
}

// fitting returns how many more instances of a group fit.
func (c *contender) fitting(g *scheduler.Group) int {
	res, ask := scheduler.Result{}, scheduler.Ask{Group: g, Count: len(c.w.nodes) * maxPerNode, Silent: true}
	engine(c, &res, &ask)
	c.undo(g, &res)
	return len(res.Placed)
}

// maxPerNode is an upper bound on the instances per node that contender.fitting counts.
const maxPerNode = 64
