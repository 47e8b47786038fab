// Package queuesim generates a stream of batch jobs for a GPU cluster, plays it with package
// simulator, and reports utilisation and waiting times.
package queuesim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Config describes a generated cluster and workload.
type Config struct {
	Nodes int `json:"nodes"`
	Jobs  int `json:"jobs"`
	// Load is the GPU time that arrives per unit of time, as a fraction of the cluster's GPUs.
	Load float64 `json:"load"`
	// Namespaces is the number of namespaces. Each submits half as many jobs as the previous one.
	Namespaces int `json:"namespaces"`
	// Limited is the fraction of jobs that have a maximum run time. Each limit is at most twice
	// the job's actual run time.
	Limited float64 `json:"limited"`
	Seed    uint64  `json:"seed"`
	// HalfLife, unless zero, adds a policy that weighs past use.
	HalfLife time.Duration `json:"half_life_ns,omitempty"`
	// PastUse is how long the first namespace has held the whole cluster before the first job.
	PastUse time.Duration `json:"past_use_ns,omitempty"`
}

// Limits of a Config.
const (
	maxNodes      = 10_000
	maxJobs       = 1_000_000
	maxNamespaces = 32
	minLoad       = 0.01
	maxLoad       = 100
)

// Check returns an error that names the flag of an invalid setting.
func (c *Config) Check() error {
	for _, s := range []struct {
		flag             string
		value, low, high float64
	}{
		{"-nodes", float64(c.Nodes), 1, maxNodes}, {"-jobs", float64(c.Jobs), 1, maxJobs}, {"-load", c.Load, minLoad, maxLoad},
		{"-namespaces", float64(c.Namespaces), 1, maxNamespaces}, {"-limited", c.Limited, 0, 1},
	} {
		if !(s.value >= s.low && s.value <= s.high) { // also rejects NaN
			return problem.New(problem.Invalid, s.flag, "must be between %.10g and %.10g, got %.10g", s.low, s.high, s.value)
		}
	}
	switch {
	case c.HalfLife != 0 && (c.HalfLife < queuepolicy.MinHalfLife || c.HalfLife > queuepolicy.MaxHalfLife):
		return problem.New(problem.Invalid, "-half-life", "must be between 1m and 720h, got %s", c.HalfLife)
	case c.PastUse < 0:
		return problem.New(problem.Invalid, "-past-use", "must not be negative, got %s", c.PastUse)
	case c.PastUse > 0 && c.HalfLife == 0:
		return problem.New(problem.Invalid, "-past-use", "has no effect without -half-life")
	}
	return nil
}

// Every node has gpusPerNode GPUs, each with its share of cores and memory.
const (
	gpusPerNode  = 8
	coresPerGPU  = 8
	memoryPerGPU = 64 << 10 // MiB
)

// size is a class of jobs. Jobs of several instances are gangs.
type size struct {
	instances, gpus int // gpus are per instance
	frequency       float64
}

// sizes lists the job sizes in ascending order.
var sizes = []size{{1, 1, 60}, {1, 2, 15}, {1, 4, 10}, {1, 8, 10}, {2, 8, 2.5}, {4, 8, 1.5}, {8, 8, 1}}

// Run times are log-uniformly distributed between these bounds.
const (
	shortestRun = 5 * time.Minute
	longestRun  = 4 * time.Hour
)

// job is a generated job. Times are since the start of the simulation.
type job struct {
	queuepolicy.Job
	size            int // index in sizes
	submit, runTime time.Duration
	asks            []*scheduler.Ask
}

func (j *job) gpus() int { return sizes[j.size].instances * sizes[j.size].gpus }

// generate returns the jobs in the order of their arrival, a Poisson process. It leaves out gangs
// that have more instances than the cluster has nodes.
func generate(cfg *Config) ([]*job, error) {
	random := rand.New(rand.NewPCG(cfg.Seed, 0))
	var bySize, byNamespace []float64
	for _, s := range sizes {
		if s.instances <= cfg.Nodes {
			bySize = append(bySize, s.frequency)
		}
	}
	for i := range cfg.Namespaces {
		byNamespace = append(byNamespace, math.Exp2(-float64(i)))
	}
	jobs, work := make([]*job, cfg.Jobs), 0.0
	for i := range jobs {
		j := &job{size: choose(random, bySize), Job: queuepolicy.Job{Namespace: namespace(choose(random, byNamespace)), Priority: 50, Seq: uint64(i)}}
		j.runTime = time.Duration(float64(shortestRun) * math.Pow(float64(longestRun/shortestRun), random.Float64()))
		if limit := time.Duration(float64(j.runTime) * (1 + random.Float64())); random.Float64() < cfg.Limited {
			j.MaxRunTime = limit
		}
		if err := j.compile(); err != nil {
			return nil, err
		}
		jobs[i], work = j, work+float64(j.gpus())*float64(j.runTime)
	}
	span := work / (cfg.Load * float64(cfg.Nodes*gpusPerNode))
	if span > float64(maxSpan) {
		return nil, problem.New(problem.Invalid, "-jobs", "the workload would last more than 100 years").WithRemedy("use fewer jobs, more nodes or a higher load")
	}
	for i := 1; i < len(jobs); i++ {
		jobs[i].submit = jobs[i-1].submit + time.Duration(random.ExpFloat64()*span/float64(len(jobs)))
	}
	return jobs, nil
}

// maxSpan keeps simulated times within the range of a time.Duration.
const maxSpan = 100 * 365 * 24 * time.Hour

func namespace(i int) string { return "team-" + strconv.Itoa(i+1) }

// choose returns an index with a probability proportional to its weight.
func choose(random *rand.Rand, weights []float64) int {
	total := 0.0
	for _, w := range weights {
		total += w
	}
	x := random.Float64() * total
	for i, w := range weights {
		if x -= w; x < 0 {
			return i
		}
	}
	return len(weights) - 1
}

func (j *job) compile() error {
	s := sizes[j.size]
	count := uint32(s.instances)
	group := &berthv1.Group{Name: "worker", Count: &count, Gang: count > 1, Tasks: []*berthv1.Task{{Name: "main", Driver: "exec",
		Resources: &berthv1.Resources{CpuMilli: uint32(1000 * coresPerGPU * s.gpus), MemoryMib: uint64(memoryPerGPU * s.gpus),
			Devices: []*berthv1.DeviceAsk{{Kind: "gpu", Count: uint32(s.gpus)}}}}}}
	g, err := scheduler.Compile(&berthv1.Job{Namespace: j.Namespace, Name: fmt.Sprint("job-", j.Seq), Type: berthv1.Job_batch,
		Priority: j.Priority, Groups: []*berthv1.Group{group}}, group)
	j.asks = []*scheduler.Ask{{Group: g, Count: s.instances, Silent: true}}
	return err
}

func newFleet(cfg *Config) (*scheduler.Fleet, error) {
	cell := &berthv1.Cell{MemoryMib: memoryPerGPU * gpusPerNode}
	for core := range coresPerGPU * gpusPerNode {
		cell.Cores = append(cell.Cores, strconv.Itoa(core))
	}
	hardware := &berthv1.Hardware{Cells: []*berthv1.Cell{cell}}
	for gpu := range gpusPerNode {
		hardware.Devices = append(hardware.Devices, &berthv1.Device{Id: fmt.Sprint("gpu-", gpu), Kind: "gpu", Healthy: true})
	}
	f := scheduler.NewFleet()
	for i := range cfg.Nodes {
		name := fmt.Sprint("node-", i)
		if _, err := f.UpsertNode(&berthv1.Node{Id: name, Name: name, Status: berthv1.Node_ready, Hardware: hardware,
			Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}}}); err != nil {
			return nil, err
		}
	}
	return f, nil
}
