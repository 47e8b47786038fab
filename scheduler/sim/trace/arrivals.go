package trace

import (
	"encoding/json"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
)

// Arrivals is the arrival order of pods and the tie-break order of nodes.
type Arrivals struct {
	// Pods are indexes of the trace's pods. A pod may appear any number of times.
	Pods []int
	// Nodes is a permutation of the indexes of the trace's nodes.
	Nodes []int
}

// ReadArrivals reads {"arrivals":[...],"node_order":[...]} for a trace with the given numbers of
// pods and nodes. Without node_order, nodes keep the order of the trace.
func ReadArrivals(r io.Reader, pods, nodes int) (Arrivals, error) {
	var file struct {
		Arrivals  []int `json:"arrivals"`
		NodeOrder []int `json:"node_order"`
	}
	if err := json.NewDecoder(r).Decode(&file); err != nil {
		return Arrivals{}, problem.New(problem.Invalid, "arrivals", "invalid JSON: %w", err).
			WithRemedy(`use the format {"arrivals":[pod index, ...],"node_order":[node index, ...]}`)
	}
	if len(file.Arrivals) == 0 {
		return Arrivals{}, problem.New(problem.Invalid, "arrivals", "the list is empty")
	}
	for i, p := range file.Arrivals {
		if p < 0 || p >= pods {
			return Arrivals{}, problem.New(problem.Invalid, "arrivals", "entry %d: pod index %d is out of range for %d pods", i, p, pods)
		}
	}
	if file.NodeOrder == nil {
		file.NodeOrder = make([]int, nodes)
		for i := range file.NodeOrder {
			file.NodeOrder[i] = i
		}
	}
	seen := make([]bool, nodes)
	for i, n := range file.NodeOrder {
		if n < 0 || n >= nodes || seen[n] {
			return Arrivals{}, problem.New(problem.Invalid, "node_order", "entry %d: node index %d is repeated or out of range for %d nodes", i, n, nodes)
		}
		seen[n] = true
	}
	if len(file.NodeOrder) != nodes {
		return Arrivals{}, problem.New(problem.Invalid, "node_order", "lists only %d of %d nodes", len(file.NodeOrder), nodes)
	}
	return Arrivals{file.Arrivals, file.NodeOrder}, nil
}

// Draws is a source of random numbers. *math/rand.Rand implements it.
type Draws interface {
	Int() int
	Int63() int64
	Intn(n int) int
	Perm(n int) []int
	Shuffle(n int, swap func(i, j int))
}

// Tune is the total GPU demand in the FGD evaluation (USENIX ATC '23), as a multiple of the
// capacity.
const Tune = 1.3

// skippedDraws is the number of random numbers that FGD's simulator consumes between ordering pods
// and nodes. The value was determined by comparing results with that simulator's output.
const skippedDraws = 10

// Draw samples an order as FGD's simulator does. It shuffles all pods, then adds or removes pods
// until they request tune times the GPU capacity. The result does not depend on the input order of
// pods and nodes.
func Draw(pods []Pod, nodes []Node, draws Draws, tune float64) (Arrivals, error) {
	if !(tune > 0) || tune > 100 {
		return Arrivals{}, problem.New(problem.Invalid, "tune", "must be above 0 and at most 100, got %v", tune)
	}
	var capacity int64
	for i := range nodes {
		capacity += int64(nodes[i].GPUs) * wholeGPU
	}
	target := int64(math.Round(tune * float64(capacity)))
	draws.Int()
	sorted := byName(len(pods), func(i int) string { return pods[i].Name })
	arrivals := slices.Clone(sorted)
	draws.Shuffle(len(arrivals), func(i, j int) { arrivals[i], arrivals[j] = arrivals[j], arrivals[i] })
	arrivals, err := adjust(pods, sorted, arrivals, target, draws)
	if err != nil {
		return Arrivals{}, err
	}
	for range skippedDraws {
		draws.Int63()
	}
	named := byName(len(nodes), func(i int) string { return nodes[i].Name })
	order := make([]int, len(nodes))
	for i, at := range draws.Perm(len(nodes)) {
		order[at] = named[i]
	}
	return Arrivals{arrivals, order}, nil
}

// adjust adds or removes pods until their total demand is close to target, by the rule of FGD's
// simulator.
func adjust(pods []Pod, sorted, arrivals []int, target int64, draws Draws) ([]int, error) {
	var total int64
	for _, p := range arrivals {
		total += pods[p].Demand()
	}
	if total == 0 && target > 0 {
		return nil, problem.New(problem.Invalid, "pods", "no pod requests a GPU").
			WithRemedy("specify the order with -arrivals")
	}
	if total >= target {
		for total > target {
			i := draws.Intn(len(arrivals))
			total -= pods[arrivals[i]].Demand()
			arrivals = slices.Delete(arrivals, i, i+1)
		}
		return arrivals, nil
	}
	for {
		p := sorted[draws.Intn(len(sorted))]
		// FGD's simulator tests the request per GPU, not the total, so the last pod may exceed the
		// target.
		if total+int64(pods[p].GPUMilli) > target {
			return arrivals, nil
		}
		total += pods[p].Demand()
		if arrivals = append(arrivals, p); len(arrivals) > maxPods {
			return nil, problem.New(problem.Invalid, "pods", "more than %d pods would be needed to request %d GPUs", maxPods, target/wholeGPU)
		}
	}
}

// byName returns the indexes 0 to n-1, stably sorted by name.
func byName(n int, name func(i int) string) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return strings.Compare(name(a), name(b)) })
	return order
}
