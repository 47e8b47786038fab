package slurm

import (
	"errors"
	"strconv"
	"strings"
)

// gpuBindVariable holds the --gpu-bind of a job, which is the default of its steps.
const gpuBindVariable = "SLURM_GPU_BIND"

// taskOptions returns the options about the order, the GPUs and the limits of tasks. The values that cannot be honoured are refused.
func (r *request) taskOptions() []option {
	return []option{
		{spec: "gpu-bind=", set: func(value string) error { r.gpuBind = value; _, err := parseGPUBind(value); return err }},
		{spec: "m,distribution=", set: func(value string) error {
			// The parts after the first are about sockets and cores.
			if nodes, _, _ := strings.Cut(value, ":"); nodes != "block" && nodes != "*" || strings.Contains(value, ",") {
				return errors.New("only block is supported: each node has consecutive tasks")
			}
			return nil
		}},
		{spec: "propagate[=]", set: func(value string) error {
			if r.ownLimits = strings.EqualFold(value, "NONE"); !r.ownLimits && !strings.EqualFold(value, "STACK") {
				return errors.New("only STACK and NONE are supported")
			}
			return nil
		}},
	}
}

// gpuBinding selects the GPUs that a task sees. The zero value gives it all of its step's.
type gpuBinding struct {
	// gpusPerTask consecutive GPUs go to each tasksPerGPU consecutive tasks.
	gpusPerTask, tasksPerGPU uint32
	// positions lists the GPU of each task.
	positions []uint32
}

func parseGPUBind(value string) (b gpuBinding, err error) {
	switch kind, list, _ := strings.Cut(strings.TrimPrefix(value, "verbose,"), ":"); {
	case kind == "none" && list == "":
	case kind == "single":
		b.gpusPerTask = 1
		b.tasksPerGPU, err = parseCount(list)
	case kind == "per_task":
		b.tasksPerGPU = 1
		b.gpusPerTask, err = parseCount(list)
	case kind == "map_gpu":
		for item := range strings.SplitSeq(list, ",") {
			n, err := strconv.ParseUint(item, 10, 16)
			if err != nil {
				return b, errors.New("use map_gpu with the numbers of GPUs, separated by commas")
			}
			b.positions = append(b.positions, uint32(n))
		}
	default:
		err = errors.New("use none, single:TASKS, per_task:GPUS or map_gpu:LIST")
	}
	return b, err
}

// of returns the GPUs of a node's task, among those of its step there. It starts over when they run out.
func (b gpuBinding) of(task uint32, gpus []int) (own []int, _ error) {
	if len(gpus) == 0 || b.gpusPerTask == 0 && len(b.positions) == 0 {
		return gpus, nil
	}
	if len(b.positions) > 0 {
		if i := int(b.positions[int(task)%len(b.positions)]); i < len(gpus) {
			return gpus[i : i+1], nil
		}
	} else if n := int(b.gpusPerTask); n <= len(gpus) {
		for i := range n {
			own = append(own, gpus[(int(task/b.tasksPerGPU)*n+i)%len(gpus)])
		}
		return own, nil
	}
	return nil, invalid("--gpu-bind needs more than the step's %d GPUs on each node", len(gpus))
}
