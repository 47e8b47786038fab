package scheduler

import (
	"iter"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/gpu"
	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/topology"
)

// Wanted is the number of running and pending instances of a group.
type Wanted struct {
	Group *Group
	Count int
}

// SetDemand sets the total demand, so that GPU requests are placed where they strand the least
// capacity. Without any GPU demand, GPU requests are placed like other requests. Each call
// rescores all nodes, so call SetDemand only after the demand has changed substantially.
func (f *Fleet) SetDemand(wanted []Wanted) {
	requests := map[*fit.Request]int{}
	for _, w := range wanted {
		requests[w.Group.req] += max(w.Count, 0)
	}
	machines := map[*topology.Machine]int{}
	for i := range f.nodes {
		if f.nodes[i].node != nil {
			machines[f.nodes[i].usage.Machine()]++
		}
	}
	f.scratch.fit.SetShareRanker(nil)
	if f.demand = gpu.NewDemand(machines, requests); f.demand != nil {
		f.scratch.fit.SetShareRanker(f.demand)
	}
	clear(f.rated)
}

// DemandOf returns the argument for SetDemand: the valid groups with device requests of the jobs
// that are neither stopped nor dead.
func DemandOf(jobs iter.Seq[*berthv1.Job]) []Wanted {
	var wanted []Wanted
	for job := range jobs {
		if job.GetStopped() || job.GetStatus() == berthv1.Job_dead {
			continue
		}
		for _, group := range job.GetGroups() {
			if !AsksDevices(group) {
				continue
			}
			if g, err := Compile(job, group); err == nil {
				wanted = append(wanted, Wanted{Group: g, Count: g.Count})
			}
		}
	}
	return wanted
}

// AsksDevices reports whether a group requests a device, and so may affect the demand.
func AsksDevices(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return len(t.GetResources().GetDevices()) > 0 })
}

// GPU ratings depend on the request, so no single order of nodes serves all requests. Each shape
// has its own index, and every usage change is applied to each of them.

// maxRated limits the number of per-shape indexes, and maxRatedNodes limits the total number of
// nodes in them. The least recently used index is evicted.
const (
	maxRated      = 256
	maxRatedNodes = 4 << 20
)

// usesGPURatings reports whether nodes are ranked by stranded GPU capacity. This applies to a
// binpack group that requests GPUs, provided that SetDemand has set a GPU demand.
func (f *Fleet) usesGPURatings(g *Group) bool {
	return f.demand != nil && rankingOf(g.strategy.of(f.strategy)) == packed && gpu.Requested(g.req)
}

// ratedIndex is the index of one GPU shape.
type ratedIndex struct {
	nodes *index.Index
	used  uint64
}

// ratedIndex returns the index for the group's shape, and creates it if necessary.
func (f *Fleet) ratedIndex(g *Group) *index.Index {
	x := f.rated[g.shape.Key]
	if x == nil {
		if len(f.rated) >= min(maxRated, max(maxRatedNodes/max(len(f.nodes), 1), 1)) {
			f.dropRated()
		}
		x = &ratedIndex{nodes: index.New(&indexSource{f: f, rated: g}, &f.gpuLog)}
		f.rated[g.shape.Key] = x
	}
	f.ratings++
	x.used = f.ratings
	return x.nodes
}

func (f *Fleet) dropRated() {
	var oldest string
	for shape, x := range f.rated {
		if o := f.rated[oldest]; o == nil || x.used < o.used {
			oldest = shape
		}
	}
	delete(f.rated, oldest)
}

// rate returns a node's GPU rating for a group.
func (f *Fleet) rate(slot int32, g *Group) uint64 {
	if f.nodes[slot].node == nil {
		return gpu.Unrated
	}
	return f.demand.Rate(f.nodes[slot].usage, g.req)
}
