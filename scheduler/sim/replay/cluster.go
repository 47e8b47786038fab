package replay

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/scheduler/sim/trace"
)

// wholeGPU is one GPU in milli-GPUs.
const wholeGPU = 1000

// maxPods is the pod limit per node in the FGD paper's evaluation.
const maxPods = 1001

// cluster is the free capacity in the model that the FGD paper's policies use. Nodes are in
// tie-break order.
type cluster struct {
	nodes []node
	order []int // each node's index in the trace
}

type node struct {
	cpu, memory int64
	freeMilli   []int16 // free milli-GPUs of each GPU
	total       int     // sum of freeMilli
	freeGPUs    int     // number of wholly free GPUs
	model       string
	pods        int
	// version counts placements, to invalidate cached scores.
	version int32
	// fragments caches the node's fragmentation. It is valid while fragmentVersion equals version.
	fragments       float64
	fragmentVersion int32
	// classes counts pods by their number of whole GPUs. Key 0 counts the pods that share a GPU.
	classes map[int]int
}

// shape is a pod's resource request. Pods with equal requests have the same shape.
type shape struct {
	cpu, memory int64
	gpus, milli int
	models      []string
}

func (s *shape) demand() int { return s.gpus * s.milli }

// shared reports whether the pod requests part of one GPU.
func (s *shape) shared() bool { return s.gpus == 1 && s.milli < wholeGPU }

func newCluster(nodes []trace.Node, order []int) *cluster {
	c := &cluster{order: order}
	for _, i := range order {
		n := node{cpu: nodes[i].CPUMilli, memory: nodes[i].MemoryMiB, model: nodes[i].Model, fragmentVersion: -1,
			total: nodes[i].GPUs * wholeGPU, freeGPUs: nodes[i].GPUs, classes: map[int]int{}}
		for range nodes[i].GPUs {
			n.freeMilli = append(n.freeMilli, wholeGPU)
		}
		c.nodes = append(c.nodes, n)
	}
	return c
}

// shapesOf returns the distinct shapes, and the index of each pod's shape.
func shapesOf(pods []trace.Pod) ([]shape, []int) {
	type key struct {
		cpu, memory int64
		gpus, milli int
		models      string
	}
	indexByKey := map[key]int{}
	var shapes []shape
	podShapes := make([]int, len(pods))
	for i := range pods {
		p := &pods[i]
		k := key{p.CPUMilli, p.MemoryMiB, p.GPUs, p.GPUMilli, strings.Join(p.Models, "|")}
		at, ok := indexByKey[k]
		if !ok {
			at = len(shapes)
			indexByKey[k] = at
			shapes = append(shapes, shape{p.CPUMilli, p.MemoryMiB, p.GPUs, p.GPUMilli, p.Models})
		}
		podShapes[i] = at
	}
	return shapes, podShapes
}

// fits reports whether the node has the capacity for a pod.
func (n *node) fits(s *shape) bool {
	if n.cpu < s.cpu || n.memory < s.memory || n.pods >= maxPods {
		return false
	}
	return s.gpus == 0 || n.hasModel(s.models) && n.gpusWith(s.milli) >= s.gpus
}

// hasModel reports whether the node has one of the models. An empty list matches any.
func (n *node) hasModel(models []string) bool {
	return len(models) == 0 || slices.Contains(models, n.model)
}

// gpusWith returns the number of GPUs with at least milli free.
func (n *node) gpusWith(milli int) int {
	if milli == wholeGPU {
		return n.freeGPUs
	}
	count := 0
	for _, free := range n.freeMilli {
		if int(free) >= milli {
			count++
		}
	}
	return count
}

// tightest returns the GPU with the least free capacity among those with at least milli free. Ties
// go to the first GPU.
func (n *node) tightest(milli int) int {
	best := -1
	for i, free := range n.freeMilli {
		if int(free) >= milli && (best < 0 || free < n.freeMilli[best]) {
			best = i
		}
	}
	return best
}

// choose returns the GPUs for a pod. A share uses the given GPU. Other requests use the free GPUs
// with the lowest indexes.
func (n *node) choose(s *shape, gpu int) []int {
	if s.shared() {
		return []int{gpu}
	}
	var gpus []int
	for i := range n.freeMilli {
		if n.freeMilli[i] == wholeGPU && len(gpus) < s.gpus {
			gpus = append(gpus, i)
		}
	}
	return gpus
}

// place subtracts the pod's request, using the given GPUs.
func (n *node) place(s *shape, gpus []int) {
	n.cpu, n.memory = n.cpu-s.cpu, n.memory-s.memory
	n.total -= s.demand()
	n.pods++
	n.version++
	for _, i := range gpus {
		if n.freeMilli[i] == wholeGPU {
			n.freeGPUs--
		}
		n.freeMilli[i] -= int16(s.milli)
	}
	if s.shared() {
		n.classes[0]++
	} else if s.gpus > 0 {
		n.classes[s.gpus]++
	}
}

// compare breaks ties between equally frequent shapes as the paper's simulator does.
func (s *shape) compare(o *shape) int {
	return cmp.Or(cmp.Compare(s.cpu, o.cpu), cmp.Compare(s.milli, o.milli), cmp.Compare(s.gpus, o.gpus),
		strings.Compare(strings.Join(s.models, "|"), strings.Join(o.models, "|")))
}
