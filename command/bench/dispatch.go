package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Dispatch configures `berth bench dispatch`, which runs thousands of short jobs on one agent,
// checks that each ran once, and waits until they are garbage-collected.
type Dispatch struct {
	Runs int
	// Dir is an empty data directory that the caller removes.
	Dir string
	// Timeout bounds the run, excluding cleanup.
	Timeout time.Duration
	// Progress receives progress messages. It may be io.Discard.
	Progress io.Writer
}

// DispatchResult holds the measurements of Dispatch.
type DispatchResult struct {
	CPUs int `json:"cpus"`
	Runs int `json:"runs"`
	// Time from the first dispatch until the last is durable, and until all runs have finished.
	Dispatched float64 `json:"dispatched_seconds"`
	Over       float64 `json:"over_seconds"`
	// Time from purging the job until the server and the agent have removed all of it.
	Forgotten float64 `json:"forgotten_seconds"`
	// CPU time over the whole run.
	ServerCPU float64 `json:"server_cpu_ms_per_run"`
	AgentCPU  float64 `json:"agent_cpu_ms_per_run"`
}

const (
	parentName  = "form" // the parameterized job
	dispatchers = 8      // concurrent clients
)

// Run runs the benchmark and stops everything that it started, even on failure.
func (d Dispatch) Run(ctx context.Context) (*DispatchResult, error) {
	if d.Runs < 1 {
		return nil, problem.New(problem.Invalid, "-runs", "the number of runs must be positive")
	}
	r := &DispatchResult{CPUs: runtime.NumCPU(), Runs: d.Runs}
	err := onHost(ctx, d.Dir, d.Timeout, d.Progress, func(h *host) error { return d.measure(h, r) })
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (d Dispatch) measure(h *host, r *DispatchResult) error {
	outDir := filepath.Join(d.Dir, "runs")
	if err := errors.Join(os.Mkdir(outDir, 0o755), os.Chmod(outDir, 0o777)); err != nil { // tasks run as user nobody
		return err
	}
	if _, err := h.api.Jobs.RegisterJob(h.ctx, &berthv1.RegisterJobRequest{Job: parentJob(outDir)}); err != nil {
		return fmt.Errorf("submitting the job: %w", h.cause(err))
	}
	logf(d.Progress, "dispatching %d runs", d.Runs)
	began := time.Now()
	if err := d.dispatch(h); err != nil {
		return err
	}
	r.Dispatched = time.Since(began).Seconds()
	logf(d.Progress, "dispatched in %.1f s; waiting for the runs to finish", r.Dispatched)
	if err := h.pollUntil(h.runsFinished); err != nil {
		return fmt.Errorf("waiting for the runs: %w", err)
	}
	r.Over = time.Since(began).Seconds()
	if err := d.checkRanOnce(outDir); err != nil {
		return err
	}
	logf(d.Progress, "finished in %.1f s; waiting for garbage collection", r.Over)
	began = time.Now()
	if _, err := h.api.Jobs.StopJob(h.ctx, &berthv1.StopJobRequest{Job: parentName, Purge: true}); err != nil {
		return fmt.Errorf("purging the job: %w", h.cause(err))
	}
	if err := h.pollUntil(h.isCollected); err != nil {
		return fmt.Errorf("waiting for garbage collection: %w", err)
	}
	r.Forgotten = time.Since(began).Seconds()
	var err error
	if r.ServerCPU, err = perRun(h.server, d.Runs); err == nil {
		r.AgentCPU, err = perRun(h.agent, d.Runs)
	}
	return err
}

// perRun returns the CPU time of a daemon and its children in milliseconds per run.
func perRun(d *daemon, runs int) (float64, error) {
	used, err := cpuTimeWithChildren(d.pid())
	return float64(used.Microseconds()) / 1000 / float64(runs), err
}

func (d Dispatch) dispatch(h *host) error {
	group, ctx := errgroup.WithContext(h.ctx)
	group.SetLimit(dispatchers)
	for i := range d.Runs {
		if ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			_, err := h.api.Jobs.DispatchJob(ctx, &berthv1.DispatchJobRequest{Job: parentName, Meta: map[string]string{"run": strconv.Itoa(i)}})
			if err != nil {
				return fmt.Errorf("dispatching run %d: %w", i, h.cause(err))
			}
			return nil
		})
	}
	return group.Wait()
}

// checkRanOnce checks that each run wrote exactly one line to its file.
func (d Dispatch) checkRanOnce(outDir string) error {
	for i := range d.Runs {
		info, err := os.Stat(filepath.Join(outDir, strconv.Itoa(i)))
		if err != nil {
			return problem.New(problem.Internal, "", "run %d is reported as finished but did not execute: %w", i, err)
		}
		if info.Size() != 1 {
			return problem.New(problem.Internal, "", "run %d executed %d times", i, info.Size())
		}
	}
	return nil
}

// runsFinished reports whether no run is pending or running.
func (h *host) runsFinished() (bool, error) {
	s, err := h.api.Jobs.GetJobStatus(h.ctx, &berthv1.GetJobStatusRequest{Job: parentName})
	return s.GetChildrenPending()+s.GetChildrenRunning() == 0, err
}

// isCollected reports whether all jobs, allocations and allocation directories are gone.
func (h *host) isCollected() (bool, error) {
	if _, err := h.api.Operator.CollectGarbage(h.ctx, &berthv1.CollectGarbageRequest{}); err != nil {
		return false, err
	}
	jobs, err := h.api.Jobs.ListJobs(h.ctx, &berthv1.ListJobsRequest{PageSize: 1})
	if err != nil || len(jobs.GetJobs()) > 0 {
		return false, err
	}
	allocs, err := h.api.Allocs.ListAllocs(h.ctx, &berthv1.ListAllocsRequest{PageSize: 1})
	if err != nil || len(allocs.GetAllocs()) > 0 {
		return false, err
	}
	for _, subdir := range []string{"allocs", "private"} {
		if dirs, err := filepath.Glob(filepath.Join(h.agentDir(), subdir, "*")); err != nil || len(dirs) > 0 {
			return false, err
		}
	}
	return true, nil
}

// parentJob returns a parameterized job whose runs each append a line to their own file.
func parentJob(outDir string) *berthv1.Job {
	j := job(parentName, 1)
	j.Type = berthv1.Job_batch
	j.Parameters = &berthv1.Parameters{Required: []string{"run"}}
	t := j.GetGroups()[0].GetTasks()[0]
	t.Config, _ = structpb.NewStruct(map[string]any{ // fails only for non-JSON types
		"command": "/bin/sh",
		"args":    []any{"-c", "echo >> /runs/$BERTH_META_RUN"},
		"mount":   []any{map[string]any{"host_path": outDir, "path": "/runs", "writable": true}},
	})
	t.Resources.CpuMilli = 20 // limits concurrency to what the host can start
	return j
}
