//go:build linux

package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// slotRetry is how often a step tries again to get CPUs that other steps hold.
const slotRetry = 100 * time.Millisecond

// allocation is the job that this process runs in.
type allocation struct {
	job    *berthv1.SlurmJob
	roster *berthv1.GangRoster
}

func readAllocation() (allocation, error) {
	a := allocation{&berthv1.SlurmJob{}, &berthv1.GangRoster{}}
	job, jobErr := os.ReadFile(stepd.Dir + "/" + slurm.JobFile)
	nodes, nodesErr := os.ReadFile(stepd.Dir + "/" + slurm.NodesFile)
	if err := errors.Join(jobErr, nodesErr, proto.Unmarshal(job, a.job), proto.Unmarshal(nodes, a.roster)); err != nil {
		return a, invalid("cannot read the description of the job: %w", err)
	}
	return a, nil
}

// stepShape is what a step needs of its job.
type stepShape struct {
	// candidates are the ranks of the nodes that it may use.
	candidates []int
	// counts has the number of tasks on each of its nodes.
	counts      []uint32
	cpusPerTask uint32
	// gpusPerTask and gpusPerNode are 0 unless the tasks see only some of their node's GPUs.
	gpusPerTask, gpusPerNode uint32
	// jobGPUs is the number of GPUs that the job has on each node.
	jobGPUs uint32
}

func (s stepShape) layout() layout {
	l := layout{nodes: uint32(len(s.counts)), gpusPerNode: cmp.Or(max(s.gpusPerNode, s.gpusPerTask*s.counts[0]), s.jobGPUs)}
	for _, n := range s.counts {
		l.tasks += n
	}
	return l
}

// checkStep refuses the options of srun that only a new job can honour.
func (a allocation) checkStep(r *runRequest) error {
	switch {
	case r.GetHold() || r.GetBegin() != nil:
		return invalid("a step cannot be held or deferred")
	case len(r.GetGres()) > 0 && len(a.job.GetOptions().GetGres())+int(slurm.GPUsPerNode(a.job.GetOptions())) == 0:
		return invalid("the job has no devices for --gres; pass the option to sbatch")
	case r.pty && r.GetInput()+r.GetOutput()+r.GetError() != "":
		return invalid("--pty cannot be combined with --input, --output or --error")
	}
	return r.checkStepContainer(a.job.GetOptions())
}

// taskGPUs returns the positions of a task's GPUs among those of its node's grant. Empty: all. bind is the value of --gpu-bind.
func (s stepShape) taskGPUs(bind string, n placedNode, task uint32) ([]int, error) {
	if bind == "" {
		return gpuBinding{gpusPerTask: s.gpusPerTask, tasksPerGPU: 1}.of(task, n.gpus)
	}
	binding, err := parseGPUBind(bind)
	if err != nil {
		return nil, invalid("invalid %s %.80q: %w", gpuBindVariable, bind, err)
	}
	gpus := n.gpus
	for i := 0; len(n.gpus) == 0 && i < int(s.jobGPUs); i++ {
		gpus = append(gpus, i)
	}
	return binding.of(task, gpus)
}

// shape applies the options of srun to the job. As in Slurm, the step inherits the job's numbers of tasks.
func (a allocation) shape(r *berthv1.SlurmOptions) (s stepShape, _ error) {
	job, names := a.job.GetOptions(), slurm.NodeNames(a.roster)
	for _, name := range r.GetNodeList() {
		if !slices.Contains(names, name) {
			return s, invalid("node %.80q is not one of the job's", name)
		}
	}
	for i, name := range names {
		if (len(r.GetNodeList()) == 0 || slices.Contains(r.GetNodeList(), name)) && !slices.Contains(r.GetExcludedNodes(), name) {
			s.candidates = append(s.candidates, i)
		}
	}
	nodes := cmp.Or(r.GetNodes(), uint32(len(s.candidates)))
	if nodes == 0 || int(nodes) > len(s.candidates) {
		return s, invalid("the step needs %d nodes, and the job has %d for it", max(nodes, 1), len(s.candidates))
	}
	tasks := cmp.Or(r.GetTasks(), nodes*r.GetTasksPerNode(), min(job.GetTasks(), nodes*slurm.TasksPerNode(job)), nodes)
	nodes = min(nodes, tasks)
	s.counts = slurm.Distribute(tasks, nodes)
	s.cpusPerTask = cmp.Or(r.GetCpusPerTask(), min(job.GetCpusPerTask(), a.job.GetCpusPerNode()/s.counts[0]), 1)
	if s.counts[0]*s.cpusPerTask > a.job.GetCpusPerNode() {
		return s, invalid("more processors requested than permitted: the job has %d CPUs on each node", a.job.GetCpusPerNode())
	}
	gpus := slurm.GPUsPerNode(job)
	s.jobGPUs, s.gpusPerNode = gpus, max(r.GetGpusPerNode(), slurm.CeilDiv(r.GetGpus(), nodes))
	if s.gpusPerTask = r.GetGpusPerTask(); s.gpusPerTask == 0 && s.gpusPerNode == 0 && job.GetGpusPerTask()*s.counts[0] <= gpus {
		s.gpusPerTask = job.GetGpusPerTask()
	}
	if max(s.gpusPerNode, s.gpusPerTask*s.counts[0]) > gpus {
		return s, invalid("more GPUs requested than permitted: the job has %d on each node", gpus)
	}
	return s, nil
}

// placedNode is a node of a step.
type placedNode struct {
	rank int
	// gpus are the positions of the step's GPUs among those of the node's grant. Empty: all.
	gpus []int
}

// slots are the CPUs and GPUs that a step holds. Each is a lock on one byte of a file, so the kernel
// releases them when srun exits.
type slots struct{ file *os.File }

// The layout of the file. The first byte serializes the steps that are being placed.
const (
	nodeStride = 1 << 20
	cpuOffset  = 1
	gpuOffset  = 1 << 19
)

func (s slots) lock(command int, kind int16, offset, length int64) bool {
	return unix.FcntlFlock(s.file.Fd(), command, &unix.Flock_t{Type: kind, Start: offset, Len: length}) == nil
}

// take locks n of a node's slots and returns their positions. It returns false if too few are free.
func (s slots) take(base int64, total, n uint32) (taken []int, _ bool) {
	for i := 0; i < int(total) && len(taken) < int(n); i++ {
		if s.lock(unix.F_OFD_SETLK, unix.F_WRLCK, base+int64(i), 1) {
			taken = append(taken, i)
		}
	}
	return taken, len(taken) == int(n)
}

// try returns the nodes of a step, or nil if other steps hold too much.
func (s slots) try(job *berthv1.SlurmJob, shape stepShape) (nodes []placedNode) {
	s.lock(unix.F_OFD_SETLKW, unix.F_WRLCK, 0, 1)
	defer s.lock(unix.F_OFD_SETLK, unix.F_UNLCK, 0, 1)
	for _, rank := range shape.candidates {
		base, tasks := int64(rank)*nodeStride, shape.counts[len(nodes)]
		_, hasCPUs := s.take(base+cpuOffset, job.GetCpusPerNode(), tasks*shape.cpusPerTask)
		gpus, hasGPUs := s.take(base+gpuOffset, slurm.GPUsPerNode(job.GetOptions()), max(shape.gpusPerNode, tasks*shape.gpusPerTask))
		if !hasCPUs || !hasGPUs {
			s.lock(unix.F_OFD_SETLK, unix.F_UNLCK, base+cpuOffset, nodeStride-cpuOffset)
		} else if nodes = append(nodes, placedNode{rank, gpus}); len(nodes) == len(shape.counts) {
			return nodes
		}
	}
	s.lock(unix.F_OFD_SETLK, unix.F_UNLCK, cpuOffset, 0)
	return nil
}

// place waits until the job has room for a step. An overlapping step ignores the others.
func (a allocation) place(ctx context.Context, shape stepShape, overlap bool) (nodes []placedNode, release func() error, err error) {
	var s slots
	if !overlap {
		s.file, err = os.OpenFile(stepd.RunDir+"/slots", os.O_RDWR|os.O_CREATE, 0o600)
	} else if s.file, err = os.CreateTemp(stepd.RunDir, "slots"); err == nil {
		err = os.Remove(s.file.Name())
	}
	for err == nil {
		if nodes = s.try(a.job, shape); nodes != nil {
			return nodes, s.file.Close, nil
		}
		err = delay.Sleep(ctx, slotRetry)
	}
	return nil, nil, err
}

// register takes the next step ID, and records this process under it as the receiver of the step's signals.
func register() (id uint32, unregister func(), _ error) {
	for ; ; id++ {
		name := fmt.Sprint(stepd.RunDir, "/", stepd.StepPrefix, id)
		f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err != nil {
			return 0, nil, err
		}
		_, err = f.WriteString(strconv.Itoa(os.Getpid()))
		return id, func() { _ = os.Truncate(name, 0) }, errors.Join(err, f.Close())
	}
}
