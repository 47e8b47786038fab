package bench

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Agent configures `berth bench agent`, which starts berthd as a server and an agent, runs
// tasks with the exec driver, and measures the processes from outside.
type Agent struct {
	// Tasks is the number of tasks in the job whose start is timed. Sleeping is the number of idle
	// tasks. Single is the number of one-task jobs for the latency measurement.
	Tasks, Sleeping, Single int
	// Settle is the delay before memory is measured. Nap is the period over which the CPU time of
	// sleeping tasks is measured.
	Settle, Nap time.Duration
	// Dir is an empty data directory that the caller removes. It contains no mounts after Run
	// succeeds.
	Dir string
	// Timeout bounds the run, excluding cleanup.
	Timeout time.Duration
	// Progress receives progress messages. It may be io.Discard.
	Progress io.Writer
}

// AgentResult holds the measurements of Agent.
type AgentResult struct {
	CPUs     int `json:"cpus"`
	Tasks    int `json:"tasks"`
	Sleeping int `json:"sleeping"`
	Single   int `json:"single"`
	// Memory of the idle agent, with and without the pages that it shares with the server.
	IdleRSSBytes     uint64 `json:"agent_idle_rss_bytes"`
	IdlePrivateBytes uint64 `json:"agent_idle_private_bytes"`
	// Time from submitting a one-task job until the API reports it as running.
	SubmitToRunning Quantiles `json:"task_submit_to_running_ms"`
	// Time from submitting one job until the API reports all its tasks as running.
	AllRunning float64 `json:"tasks_all_running_ms"`
	// CPU time of the agent, the shim and the task over a task's whole life. Unlike wall time, it
	// changes little on a busy host.
	CPUPerTask float64 `json:"cpu_ms_per_task"`
	// Overhead of a sleeping task: its share of the shims' memory and of the agent's growth.
	MemoryPerTask    uint64  `json:"memory_per_task_bytes"`
	ProcessesPerTask float64 `json:"processes_per_task"`
	// CPU usage of the agent and all shims while every task sleeps.
	SleepingCPU float64 `json:"sleeping_cpu_cores"`
}

// Run runs the benchmark and stops everything that it started, even on failure.
func (a Agent) Run(ctx context.Context) (*AgentResult, error) {
	if a.Tasks < 1 || a.Sleeping < 1 || a.Single < 1 {
		return nil, problem.New(problem.Invalid, "", "bench agent needs at least one task of each kind")
	}
	r := &AgentResult{CPUs: runtime.NumCPU(), Tasks: a.Tasks, Sleeping: a.Sleeping, Single: a.Single}
	if err := onHost(ctx, a.Dir, a.Timeout, a.Progress, func(h *host) error { return a.measure(h, r) }); err != nil {
		return nil, err
	}
	return r, nil
}

func (a Agent) logf(format string, args ...any) { logf(a.Progress, format, args...) }

func (a Agent) measure(h *host, r *AgentResult) error {
	for _, count := range []int{a.Tasks, a.Sleeping} {
		if err := h.checkCapacity(job("all", count)); err != nil {
			return err
		}
	}
	a.logf("server and agent are running; waiting %s", a.Settle)
	if err := h.sleep(a.Settle); err != nil {
		return err
	}
	idle, err := memoryOf(h.agent.pid())
	if err != nil {
		return err
	}
	r.IdleRSSBytes, r.IdlePrivateBytes = idle.rss, idle.private
	a.logf("starting %d tasks sequentially", a.Single)
	if r.SubmitToRunning, err = a.measureLatency(h); err != nil {
		return err
	}
	a.logf("starting %d tasks concurrently", a.Tasks)
	if err := a.measureBurst(h, r); err != nil {
		return err
	}
	a.logf("measuring %d sleeping tasks for %s", a.Sleeping, a.Nap)
	if err := h.runJob(job("sleeping", a.Sleeping)); err != nil {
		return err
	}
	return a.measureSleeping(h, r, idle)
}

// measureLatency measures the start latency of one-task jobs on an idle host.
func (a Agent) measureLatency(h *host) (Quantiles, error) {
	delays := newTracker()
	for i := range a.Single {
		j := job(fmt.Sprintf("single-%03d", i), 1)
		delays.recordSubmit(j.GetName(), time.Now())
		if err := h.runJob(j); err != nil {
			return Quantiles{}, err
		}
		delays.add(j.GetName(), 1, time.Now())
	}
	return delays.quantiles(), h.stopJobs(h.ctx)
}

// measureBurst starts and stops many tasks concurrently.
func (a Agent) measureBurst(h *host, r *AgentResult) error {
	before, err := cpuTimeWithChildren(h.agent.pid())
	if err != nil {
		return err
	}
	began := time.Now()
	if err := h.runJob(job("all", a.Tasks)); err != nil {
		return err
	}
	r.AllRunning = float64(time.Since(began).Microseconds()) / 1000
	if err := h.stopJobs(h.ctx); err != nil {
		return err
	}
	after, err := cpuTimeWithChildren(h.agent.pid())
	r.CPUPerTask = float64((after - before).Microseconds()) / 1000 / float64(a.Tasks)
	return err
}

// measureSleeping measures the agent and the shims while the tasks sleep.
func (a Agent) measureSleeping(h *host, r *AgentResult, idle memory) error {
	if err := h.sleep(a.Settle); err != nil {
		return err
	}
	shims, err := h.shims()
	if err != nil {
		return err
	}
	all := append(shims, h.agent.pid())
	before, began := cpuTimeOf(all), time.Now()
	if err := h.sleep(a.Nap); err != nil {
		return err
	}
	r.SleepingCPU = (cpuTimeOf(all) - before).Seconds() / time.Since(began).Seconds()
	loaded, err := memoryOf(h.agent.pid())
	if err != nil {
		return err
	}
	var bytes uint64
	for _, pid := range shims {
		m, err := memoryOf(pid)
		if err != nil {
			return fmt.Errorf("the shim of a sleeping task exited: %w", err)
		}
		bytes += m.pss
	}
	if loaded.private > idle.private {
		bytes += loaded.private - idle.private
	}
	r.MemoryPerTask = bytes / uint64(a.Sleeping)
	r.ProcessesPerTask = float64(len(shims)) / float64(a.Sleeping)
	return nil
}

// job returns a job of sleeping tasks that are small enough for any host.
func job(name string, count int) *berthv1.Job {
	n := uint32(count)
	return &berthv1.Job{Name: name, Groups: []*berthv1.Group{{
		Name: "g", Count: &n, DiskMib: 1,
		Tasks: []*berthv1.Task{{
			Name: "t", Driver: "exec",
			Config: &structpb.Struct{Fields: map[string]*structpb.Value{
				"command": structpb.NewStringValue("sleep"),
				"args":    structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{structpb.NewStringValue("1000000")}}),
			}},
			Resources: &berthv1.Resources{CpuMilli: 2, MemoryMib: 16},
		}},
	}}}
}
