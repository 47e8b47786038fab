package replay

import (
	"math"
	"slices"
)

// rule scores a node that fits. The first node with the highest score is chosen. The result gpu is
// the GPU for a share, or -1 to use the fullest GPU that fits.
type rule interface {
	score(n *node, s *shape) (score, gpu int)
}

// The largest capacities of a node in the FGD paper's cluster.
const (
	maxNodeCPU  = 128_000.0
	maxNodeGPUs = 8_000.0
)

// bestFit prefers the node with the least free capacity after the placement. The paper's simulator
// also normalises the scores to 0..100, which does not change the chosen node.
type bestFit struct{}

func (bestFit) score(n *node, s *shape) (int, int) {
	cpu, gpu := float64(n.cpu-s.cpu)/maxNodeCPU, float64(n.total-s.demand())/maxNodeGPUs
	return int(100 * (1 - (float64(0.5*cpu) + float64(0.5*gpu)))), -1
}

// dotProduct prefers the node with the smallest dot product of free resources and request.
type dotProduct struct{}

func (dotProduct) score(n *node, s *shape) (int, int) {
	cpu := float64(n.cpu) / maxNodeCPU * (float64(s.cpu) / maxNodeCPU)
	gpu := float64(n.total) / maxNodeGPUs * (float64(s.demand()) / maxNodeGPUs)
	return int(100 * (1 - (cpu+gpu)/2)), -1
}

// gpuPacking prefers GPUs in use, then free GPUs on nodes in use, then idle nodes.
type gpuPacking struct{}

func (gpuPacking) score(n *node, s *shape) (int, int) {
	if s.gpus == 0 {
		return 0, -1
	}
	if n.freeGPUs == len(n.freeMilli) {
		return max(33-n.freeGPUs, n.freeGPUs), -1
	}
	free := slices.Sorted(slices.Values(n.freeMilli))
	newlyUsed, used := 0, 0
	wanted := s.gpus
	for _, l := range free {
		if wanted == 0 || int(l) < s.milli {
			continue
		}
		if wanted--; l == wholeGPU {
			newlyUsed++
		} else {
			used += int(l) * 100 / wholeGPU
		}
	}
	if newlyUsed > 0 {
		return max(33, 50-newlyUsed), -1
	}
	return max(50, 100-used/10), -1
}

// gpuClustering keeps pods of one class together. Pods that share a GPU form one class. Other pods
// are classified by their number of GPUs.
type gpuClustering struct{}

func (gpuClustering) score(n *node, s *shape) (int, int) {
	if s.gpus == 0 {
		return 0, -1
	}
	class := s.gpus
	if s.shared() {
		class = 0
	}
	base := 25 * (maxNodeGPUs - n.total) / maxNodeGPUs
	switch own := n.classes[class] > 0; {
	case own && len(n.classes) == 1:
		return 75 + base, -1
	case own:
		return 50 + base, -1
	case len(n.classes) == 0:
		return 25 + base, -1
	}
	return base, -1
}

// fgd prefers the node on which fragmentation grows least.
type fgd struct {
	mix       *requestMix
	freeMilli []int16
	scratch   fragmentScratch
}

func (f *fgd) score(n *node, s *shape) (int, int) {
	if n.version != n.fragmentVersion {
		n.fragments, n.fragmentVersion = f.mix.fragment(n, n.cpu, n.freeMilli, &f.scratch), n.version
	}
	before := n.fragments
	after := func() int {
		x := (before - f.mix.fragment(n, n.cpu-s.cpu, f.freeMilli, &f.scratch)) / 1000
		return int(100 * (1 / (1 + math.Exp(-x))))
	}
	f.freeMilli = append(f.freeMilli[:0], n.freeMilli...)
	if !s.shared() {
		wanted := s.gpus
		for i := range f.freeMilli {
			if f.freeMilli[i] == wholeGPU && wanted > 0 {
				f.freeMilli[i], wanted = 0, wanted-1
			}
		}
		return after(), -1
	}
	best, gpu := -1, -1
	for i, free := range n.freeMilli {
		// An earlier GPU with the same free capacity has the same score and wins the tie.
		if int(free) < s.milli || slices.Contains(n.freeMilli[:i], free) {
			continue
		}
		f.freeMilli[i] -= int16(s.milli)
		if score := after(); score > best {
			best, gpu = score, i
		}
		f.freeMilli[i] = free
	}
	return best, gpu
}
