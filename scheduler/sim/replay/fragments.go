package replay

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/sim/trace"
)

// requestMix is the distribution of a trace's common GPU and CPU requests, against which
// fragmentation is measured. It ignores memory.
type requestMix struct {
	shapes  []shape
	weights []float64 // sum to 1
	level   []int     // index in levels of each shape's milli-GPUs
	levels  []int     // distinct milli-GPU requests
}

// coverage is the fraction of all pods that the shapes of a requestMix cover.
const coverage = 0.95

// newRequestMix computes the distribution. It counts each pod of the trace once, regardless of the
// arrival order.
func newRequestMix(pods []trace.Pod) *requestMix {
	bare := slices.Clone(pods)
	for i := range bare {
		bare[i].MemoryMiB = 0
	}
	shapes, podShapes := shapesOf(bare)
	count := make([]int, len(shapes))
	for _, s := range podShapes {
		count[s]++
	}
	order := make([]int, len(shapes))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(count[b], count[a]), shapes[b].compare(&shapes[a]))
	})
	t := &requestMix{}
	covered := 0
	for _, i := range order {
		if float64(covered) >= coverage*float64(len(pods)) {
			break
		}
		covered += count[i]
		t.shapes = append(t.shapes, shapes[i])
		t.weights = append(t.weights, float64(count[i]))
		at := slices.Index(t.levels, shapes[i].milli)
		if at < 0 {
			at = len(t.levels)
			t.levels = append(t.levels, shapes[i].milli)
		}
		t.level = append(t.level, at)
	}
	// Divide twice, as the FGD paper's simulator does, because rounding can change the order of
	// close scores.
	all := float64(len(pods))
	for i := range t.weights {
		t.weights[i] = (t.weights[i] / all) / (float64(covered) / all)
	}
	return t
}

// Fragments are first summed in these buckets, as in the FGD paper's simulator. The order of
// floating-point additions can change the order of close scores.
const (
	lacksBoth = iota
	lacksGPU
	lacksCPU
	cpuOnlyFits
	cpuOnlyLacks
	wrongModel
	buckets
)

// fragment returns the node's free milli-GPUs that the next pod is not expected to be able to use:
// F in the paper. free is the free capacity of each GPU.
func (t *requestMix) fragment(n *node, cpu int64, free []int16, scratch *fragmentScratch) float64 {
	scratch.count(t.levels, free)
	total := float64(scratch.total)
	var sums [buckets]float64
	for i := range t.shapes {
		s, w, at := &t.shapes[i], t.weights[i], t.level[i]
		enough := cpu >= s.cpu
		switch {
		case s.gpus == 0 && enough:
			sums[cpuOnlyFits] += w * total
		case s.gpus == 0:
			sums[cpuOnlyLacks] += w * total
		case !n.hasModel(s.models):
			sums[wrongModel] += w * total
		case scratch.with[at] >= s.gpus && enough:
			sums[lacksGPU] += w * float64(scratch.below[at])
		case scratch.with[at] >= s.gpus:
			sums[lacksCPU] += w * total
		case enough:
			sums[lacksGPU] += w * total
		default:
			sums[lacksBoth] += w * total
		}
	}
	sum := 0.0
	for _, s := range sums {
		sum += s
	}
	return sum
}

// fragmentScratch holds per-node counts for each element of requestMix.levels. with is the number of
// GPUs with at least that much free, and below is the total free capacity of the other GPUs.
type fragmentScratch struct {
	with, below []int
	total       int
}

func (f *fragmentScratch) count(levels []int, free []int16) {
	f.with, f.below, f.total = f.with[:0], f.below[:0], 0
	for _, l := range free {
		f.total += int(l)
	}
	for _, milli := range levels {
		with, below := 0, 0
		for _, l := range free {
			if int(l) >= milli {
				with++
			} else {
				below += int(l)
			}
		}
		f.with, f.below = append(f.with, with), append(f.below, below)
	}
}
