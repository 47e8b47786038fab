package slurm

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Env is a set of environment variables.
type Env map[string]string

// Set sets a variable to the decimal or text form of a value.
func (e Env) Set(name string, value any) { e[name] = fmt.Sprint(value) }

// List returns the variables as NAME=VALUE, in order.
func (e Env) List() (list []string) {
	for _, name := range slices.Sorted(maps.Keys(e)) {
		list = append(list, name+"="+e[name])
	}
	return list
}

// EnvOf parses NAME=VALUE entries. The last one of a name wins.
func EnvOf(list []string) Env {
	e := Env{}
	for _, entry := range list {
		if name, value, ok := strings.Cut(entry, "="); ok && name != "" {
			e[name] = value
		}
	}
	return e
}

// NodeNames returns the names of a job's nodes in rank order.
func NodeNames(roster *berthv1.GangRoster) (names []string) {
	for _, m := range roster.GetMembers() {
		names = append(names, m.GetNodeName())
	}
	return names
}

// JobEnv returns the variables of a job's script. position selects the element of an array.
func JobEnv(job *berthv1.Job, position uint32, nodes []string) Env {
	s, e := job.GetSlurm(), Env{}
	o, user, id := s.GetOptions(), job.GetUnixUser(), s.GetId()+uint64(position)
	for name, value := range map[string]any{
		"JOB_ID": id, "JOBID": id, "JOB_NAME": o.GetName(), "JOB_ACCOUNT": job.GetNamespace(), "JOB_PARTITION": job.GetNodePool(),
		"JOB_USER": user.GetName(), "JOB_UID": user.GetUid(), "JOB_GID": user.GetGid(), "CLUSTER_NAME": ClusterName,
		"JOB_NODELIST": CompressHosts(nodes), "NODELIST": CompressHosts(nodes), "JOB_NUM_NODES": len(nodes), "NNODES": len(nodes),
		"SUBMIT_DIR": o.GetSubmitDir(), "SUBMIT_HOST": o.GetSubmitHost(), "NODEID": 0, "PROCID": 0, "LOCALID": 0, "GTIDS": 0,
		"CPUS_ON_NODE":      s.GetCpusPerNode(),
		"JOB_CPUS_PER_NODE": FormatCounts(slices.Repeat([]uint32{s.GetCpusPerNode()}, len(nodes))),
		"TASKS_PER_NODE":    FormatCounts(Distribute(Tasks(o), uint32(len(nodes)))),
	} {
		e.Set("SLURM_"+name, value)
	}
	e["SLURMD_NODENAME"] = nodes[0]
	// Launchers such as Lightning start their own workers unless SLURM_NTASKS is set.
	for name, n := range map[string]uint64{
		"NTASKS": uint64(o.GetTasks()), "NPROCS": uint64(o.GetTasks()), "NTASKS_PER_NODE": uint64(o.GetTasksPerNode()), "NTASKS_PER_GPU": uint64(o.GetTasksPerGpu()),
		"CPUS_PER_TASK": uint64(o.GetCpusPerTask()), "CPUS_PER_GPU": uint64(o.GetCpusPerGpu()),
		"GPUS": uint64(o.GetGpus()), "GPUS_PER_NODE": uint64(o.GetGpusPerNode()), "GPUS_PER_TASK": uint64(o.GetGpusPerTask()), "GPUS_ON_NODE": uint64(GPUsPerNode(o)),
		"MEM_PER_CPU": o.GetMemoryPerCpuMib(), "MEM_PER_GPU": o.GetMemoryPerGpuMib(),
	} {
		if n > 0 {
			e.Set("SLURM_"+name, n)
		}
	}
	if o.GetMemoryPerCpuMib() == 0 && o.GetMemoryPerGpuMib() == 0 {
		e.Set("SLURM_MEM_PER_NODE", o.GetMemoryMib())
	}
	if n := GPUsPerNode(o); n > 0 {
		e["SLURM_JOB_GPUS"] = Sequence(0, n)
	}
	if array := o.GetArray(); len(array) > 0 {
		addArray(e, s.GetId(), array, position)
	}
	return e
}

func addArray(e Env, id uint64, array []uint32, position uint32) {
	step := uint32(1)
	if len(array) > 1 {
		step = array[1] - array[0]
	}
	for i := 1; i < len(array); i++ {
		if array[i]-array[i-1] != step {
			step = 1
			break
		}
	}
	for name, value := range map[string]any{
		"JOB_ID": id, "TASK_ID": array[position], "TASK_COUNT": len(array), "TASK_MIN": array[0], "TASK_MAX": array[len(array)-1], "TASK_STEP": step,
	} {
		e.Set("SLURM_ARRAY_"+name, value)
	}
}

// Step describes the tasks that one srun starts.
type Step struct {
	ID uint32
	// Nodes and Counts are the step's nodes and their numbers of tasks.
	Nodes  []string
	Counts []uint32
}

// TaskEnv returns the variables that a task of the step has in addition to those of its job.
func (s Step) TaskEnv(node int, localRank uint32) Env {
	var first, tasks uint32
	for i, n := range s.Counts {
		if tasks += n; i < node {
			first += n
		}
	}
	e := Env{"SLURMD_NODENAME": s.Nodes[node]}
	for name, value := range map[string]any{
		"STEP_ID": s.ID, "STEPID": s.ID, "STEP_NODELIST": CompressHosts(s.Nodes), "STEP_NUM_NODES": len(s.Nodes), "STEP_NUM_TASKS": tasks,
		"STEP_TASKS_PER_NODE": FormatCounts(s.Counts), "TASKS_PER_NODE": FormatCounts(s.Counts), "NNODES": len(s.Nodes), "NTASKS": tasks, "NPROCS": tasks,
		"NODEID": node, "PROCID": first + localRank, "LOCALID": localRank, "GTIDS": Sequence(first, s.Counts[node]),
	} {
		e.Set("SLURM_"+name, value)
	}
	return e
}

// Sequence returns n consecutive numbers, separated by commas.
func Sequence(first, n uint32) string {
	parts := make([]string, n)
	for i := range n {
		parts[i] = fmt.Sprint(first + i)
	}
	return strings.Join(parts, ",")
}

// FormatCounts formats a number for each node, as in "2(x3),1".
func FormatCounts(counts []uint32) string {
	var parts []string
	for i := 0; i < len(counts); {
		run := 1
		for i+run < len(counts) && counts[i+run] == counts[i] {
			run++
		}
		if parts = append(parts, fmt.Sprint(counts[i])); run > 1 {
			parts[len(parts)-1] += fmt.Sprintf("(x%d)", run)
		}
		i += run
	}
	return strings.Join(parts, ",")
}
