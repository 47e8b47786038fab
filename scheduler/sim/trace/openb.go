package trace

import (
	"io"
	"strings"
)

// Node is a host of the openb trace.
type Node struct {
	Name string
	// CPUMilli is in millicores.
	CPUMilli, MemoryMiB int64
	// GPUs is the number of GPUs, which are all of one model.
	GPUs  int
	Model string
}

// Pod is a workload of the openb trace, with its resource request.
type Pod struct {
	Name                string
	CPUMilli, MemoryMiB int64
	// GPUs is the number of GPUs, and GPUMilli is the milli-GPUs requested of each. Only a pod
	// with a single GPU can request a fraction.
	GPUs     int
	GPUMilli int
	// Models lists the acceptable GPU models. An empty list accepts any.
	Models []string
}

// Demand returns the pod's total request in milli-GPUs.
func (p *Pod) Demand() int64 { return int64(p.GPUs) * int64(p.GPUMilli) }

// Limits of a record. They exceed any real node, and keep sums over a trace from overflowing.
const (
	maxCPU    = 16_384_000 // millicores
	maxMemory = 1 << 32    // MiB
	maxGPUs   = 64         // per node or pod
	wholeGPU  = 1000       // milli-GPUs
	maxPods   = 10_000_000 // lines
)

// ReadNodes reads the nodes of the openb trace: sn, cpu_milli, memory_mib, gpu, model.
func ReadNodes(r io.Reader) ([]Node, error) {
	t, err := NewTable(r, "sn", "cpu_milli", "memory_mib", "gpu", "model")
	if err != nil {
		return nil, err
	}
	var nodes []Node
	seen := map[string]bool{}
	for t.Next() {
		n := Node{
			Name: t.Text("sn"), CPUMilli: t.Number("cpu_milli", maxCPU), MemoryMiB: t.Number("memory_mib", maxMemory),
			GPUs: int(t.Number("gpu", maxGPUs)), Model: t.Text("model"),
		}
		if n.Name == "" || seen[n.Name] {
			t.Fail("sn", "node name %q is empty or repeated", clip(n.Name))
		}
		if n.GPUs > 0 && n.Model == "" {
			t.Fail("model", "node %s has %d GPUs but no model", clip(n.Name), n.GPUs)
		}
		seen[n.Name] = true
		nodes = append(nodes, n)
	}
	if t.Err() == nil && len(nodes) == 0 {
		t.Fail("sn", "the file has no nodes")
	}
	return nodes, t.Err()
}

// ReadPods reads the pods of the openb trace: name, cpu_milli, memory_mib, num_gpu, gpu_milli, and
// optionally gpu_spec, a list of models separated by |.
func ReadPods(r io.Reader) ([]Pod, error) {
	t, err := NewTable(r, "name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli")
	if err != nil {
		return nil, err
	}
	var pods []Pod
	for t.Next() {
		p := Pod{
			Name: t.Text("name"), CPUMilli: t.Number("cpu_milli", maxCPU), MemoryMiB: t.Number("memory_mib", maxMemory),
			GPUs: int(t.Number("num_gpu", maxGPUs)), GPUMilli: int(t.Number("gpu_milli", wholeGPU)),
		}
		switch {
		case p.GPUs == 0:
			p.GPUMilli = 0
		case p.GPUMilli == 0:
			t.Fail("gpu_milli", "must not be 0 for a pod with %d GPUs", p.GPUs)
		case p.GPUs > 1 && p.GPUMilli < wholeGPU:
			t.Fail("gpu_milli", "cannot request %d of each of %d GPUs: only a single GPU can be shared", p.GPUMilli, p.GPUs)
		}
		if spec := t.Text("gpu_spec"); spec != "" && p.GPUs > 0 {
			p.Models = strings.Split(spec, "|")
		}
		if len(pods) == maxPods {
			t.Fail("name", "the file has more than %d pods", maxPods)
		}
		pods = append(pods, p)
	}
	if t.Err() == nil && len(pods) == 0 {
		t.Fail("name", "the file has no pods")
	}
	return pods, t.Err()
}
