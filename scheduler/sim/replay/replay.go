package replay

import (
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/sim/trace"
)

// Result is the outcome of a replay.
type Result struct {
	Policy string `json:"policy"`
	// AllocatedPercent is the percentage of GPU capacity allocated, indexed by the percentage
	// requested so far, from 0 to Percent.
	AllocatedPercent []float64 `json:"gpu_allocated_percent"`
	// Arrived counts the pods offered, and Unplaced those that did not fit.
	Arrived  int `json:"arrived"`
	Unplaced int `json:"unplaced"`
	// AllocatedMilli and CapacityMilli are the final totals in milli-GPUs.
	AllocatedMilli int64 `json:"allocated_milli"`
	CapacityMilli  int64 `json:"capacity_milli"`
	// Fragmentation is the percentage of GPU capacity that is free but that the next pod is not
	// expected to be able to use (F in the FGD paper). It is indexed like AllocatedPercent.
	Fragmentation []float64 `json:"fragmentation"`
	// Violations counts the grants that exceed a node's capacity or do not match the request.
	Violations int `json:"violations"`
}

// placer is a placement policy. Its place method takes the index of a pod's shape, and reports
// false if the pod fits on no node.
type placer interface {
	place(shape int) (grant, bool)
}

// grant is a pod's node, as an index in the trace, and its GPUs.
type grant struct {
	node int
	gpus []int
}

// Policies returns the policies that Run accepts.
func Policies() []string {
	return []string{"berth", "FGD", "BestFit", "DotProd", "GpuPacking", "GpuClustering", "Random"}
}

// Run places the pods in the given order. Only policy Random calls intn.
func Run(nodes []trace.Node, pods []trace.Pod, order trace.Arrivals, policy string, intn func(int) int) (*Result, error) {
	shapes, podShapes := shapesOf(pods)
	mix := newRequestMix(pods)
	p, err := newPlacer(nodes, shapes, mix, order, policy, intn)
	if err != nil {
		return nil, err
	}
	r := &Result{Policy: policy, Arrived: len(order.Pods)}
	for i := range nodes {
		r.CapacityMilli += int64(nodes[i].GPUs) * wholeGPU
	}
	if r.CapacityMilli == 0 {
		return nil, problem.New(problem.Invalid, "nodes", "no node has a GPU")
	}
	ledger := newLedger(nodes, mix)
	percentOfCapacity := func(milli float64) float64 { return 100 * milli / float64(r.CapacityMilli) }
	var allocated, fragments curve
	var arrived int64
	for _, i := range order.Pods {
		arrived += pods[i].Demand()
		if g, placed := p.place(podShapes[i]); !placed {
			r.Unplaced++
		} else if ledger.record(&shapes[podShapes[i]], g) {
			r.AllocatedMilli += pods[i].Demand()
		}
		allocated.add(arrived, r.CapacityMilli, hundredths(percentOfCapacity(float64(r.AllocatedMilli))))
		fragments.add(arrived, r.CapacityMilli, hundredths(percentOfCapacity(ledger.fragments)))
	}
	r.AllocatedPercent, r.Fragmentation, r.Violations = allocated.points(), fragments.points(), ledger.violations
	return r, nil
}

func newPlacer(nodes []trace.Node, shapes []shape, mix *requestMix, order trace.Arrivals, policy string, intn func(int) int) (placer, error) {
	rules := map[string]rule{
		"FGD": &fgd{mix: mix}, "BestFit": bestFit{}, "DotProd": dotProduct{},
		"GpuPacking": gpuPacking{}, "GpuClustering": gpuClustering{},
	}
	switch rule := rules[policy]; {
	case policy == "berth":
		return newBerth(nodes, shapes)
	case rule != nil:
		return newScored(newCluster(nodes, order.Nodes), shapes, rule), nil
	case policy == "Random":
		return &random{c: newCluster(nodes, order.Nodes), shapes: shapes, intn: intn}, nil
	}
	return nil, problem.New(problem.Invalid, "policy", "unknown policy %q", policy).
		WithRemedy("use one of %s", strings.Join(Policies(), ", "))
}

// ledger accounts for grants independently of the policies.
type ledger struct {
	nodes      []node
	mix        *requestMix
	fragments  float64 // milli-GPUs on all nodes
	scratch    fragmentScratch
	violations int
}

func newLedger(nodes []trace.Node, mix *requestMix) *ledger {
	order := make([]int, len(nodes))
	for i := range order {
		order[i] = i
	}
	l := &ledger{nodes: newCluster(nodes, order).nodes, mix: mix}
	for i := range l.nodes {
		n := &l.nodes[i]
		n.fragments = mix.fragment(n, n.cpu, n.freeMilli, &l.scratch)
		l.fragments += n.fragments
	}
	return l
}

// record records a grant. It reports false if the grant exceeds the capacity or does not match the
// request.
func (l *ledger) record(s *shape, g grant) bool {
	n := &l.nodes[g.node]
	if !n.fits(s) || !n.validGPUs(s, g.gpus) {
		l.violations++
		return false
	}
	n.place(s, g.gpus)
	l.fragments -= n.fragments
	n.fragments = l.mix.fragment(n, n.cpu, n.freeMilli, &l.scratch)
	l.fragments += n.fragments
	return true
}

// validGPUs reports whether gpus lists as many distinct GPUs as the pod requests, each with enough
// free capacity.
func (n *node) validGPUs(s *shape, gpus []int) bool {
	for i, gpu := range gpus {
		if gpu < 0 || gpu >= len(n.freeMilli) || int(n.freeMilli[gpu]) < s.milli || slices.Contains(gpus[:i], gpu) {
			return false
		}
	}
	return len(gpus) == s.gpus
}
