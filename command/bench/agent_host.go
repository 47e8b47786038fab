package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/freeport"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// host is a server and an agent that run as child processes.
type host struct {
	ctx    context.Context // cancelled when the benchmark ends or a daemon exits
	cancel context.CancelCauseFunc
	dir    string
	api    *client.Client
	server *daemon
	agent  *daemon
	jobs   []string // submitted and not yet stopped
}

// stopTimeout bounds the time to stop the tasks, and then each daemon.
const stopTimeout = 20 * time.Second

// onHost calls measure with a new server and agent, and stops them afterwards, even on failure.
func onHost(ctx context.Context, dir string, timeout time.Duration, progress io.Writer, measure func(*host) error) (err error) {
	if os.Geteuid() != 0 {
		return problem.New(problem.Denied, "", "this benchmark needs root, because the exec driver creates cgroups and namespaces").
			WithRemedy("run it with sudo")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, problem.New(problem.Timeout, "", "the benchmark did not finish within %s", timeout))
	defer cancel()
	h, err := startHost(ctx, dir)
	if err != nil {
		return fmt.Errorf("starting a server and an agent: %w", err)
	}
	defer func() {
		logf(progress, "stopping everything")
		err = errors.Join(err, h.stop())
	}()
	return measure(h)
}

func logf(progress io.Writer, format string, args ...any) {
	fmt.Fprintf(progress, format+"\n", args...)
}

// startHost starts both daemons and waits until the node is ready. It cleans up on failure.
func startHost(ctx context.Context, dir string) (*host, error) {
	addresses, err := freeport.Addresses(4)
	if err != nil {
		return nil, err
	}
	// An empty configuration directory keeps the host's real configuration from being read.
	config := filepath.Join(dir, "config")
	if err := os.MkdirAll(config, 0o755); err != nil {
		return nil, err
	}
	h := &host{dir: dir}
	h.ctx, h.cancel = context.WithCancelCause(ctx)
	common := []string{"-config", config, "-name", "bench", "-log-level", "warn"}
	h.server, err = startDaemon(filepath.Join(dir, "server.log"), h.cancel, append([]string{"server", "-bootstrap-expect", "1", "-data-dir", filepath.Join(dir, "server"),
		"-http-addr", addresses[0], "-grpc-addr", addresses[1], "-raft-addr", addresses[2], "-gossip-addr", addresses[3]}, common...)...)
	if err != nil {
		h.cancel(err)
		return nil, err
	}
	h.agent, err = startDaemon(filepath.Join(dir, "agent.log"), h.cancel, append([]string{"agent", "-data-dir", h.agentDir(), "-servers", addresses[1]}, common...)...)
	if err == nil {
		h.api, err = client.New(client.Config{Address: addresses[1]})
	}
	if err == nil {
		err = h.waitReady()
	}
	if err != nil {
		return nil, errors.Join(err, h.stop())
	}
	return h, nil
}

func (h *host) agentDir() string { return filepath.Join(h.dir, "agent") }

// waitReady waits until the node accepts placements.
func (h *host) waitReady() error {
	return h.cause(delay.Until(h.ctx, 50*time.Millisecond, func() (bool, error) {
		r, err := h.api.Nodes.ListNodes(h.ctx, &berthv1.ListNodesRequest{})
		if problem.Is(err, problem.Unavailable) {
			return false, nil
		}
		return len(r.GetNodes()) == 1 && r.GetNodes()[0].GetStatus() == berthv1.Node_ready, err
	}))
}

// pollUntil polls cond until it returns true.
func (h *host) pollUntil(cond func() (bool, error)) error {
	return h.cause(delay.Until(h.ctx, 250*time.Millisecond, cond))
}

// sleep waits for d or until the benchmark is cancelled.
func (h *host) sleep(d time.Duration) error {
	delay.Sleep(h.ctx, d)
	return context.Cause(h.ctx)
}

// cause returns err, or the cancellation cause if the benchmark was cancelled or a daemon exited.
func (h *host) cause(err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(h.ctx); cause != nil {
		return cause
	}
	return err
}

// runJob submits a job and waits until all its tasks run.
func (h *host) runJob(job *berthv1.Job) error {
	h.jobs = append(h.jobs, job.GetName())
	if _, err := h.api.Jobs.RegisterJob(h.ctx, &berthv1.RegisterJobRequest{Job: job}); err != nil {
		return fmt.Errorf("submitting job %s: %w", job.GetName(), h.cause(err))
	}
	want, exited := job.GetGroups()[0].GetCount(), false
	err := h.watch(h.ctx, job.GetName(), func(g *berthv1.GroupSummary) bool {
		exited = g.GetFailed()+g.GetComplete() > 0
		return exited || g.GetRunning() == want
	})
	switch {
	case err != nil:
		return fmt.Errorf("waiting for job %s to run: %w", job.GetName(), h.cause(err))
	case exited:
		return problem.New(problem.Internal, "", "a sleeping task exited%s", h.lastEvent(job.GetName()))
	}
	return nil
}

// checkCapacity plans a job and returns an error if the node lacks capacity for it.
func (h *host) checkCapacity(job *berthv1.Job) error {
	plan, err := h.api.Jobs.PlanJob(h.ctx, &berthv1.PlanJobRequest{Job: job})
	if err != nil {
		return fmt.Errorf("planning job %s: %w", job.GetName(), h.cause(err))
	}
	outcome := plan.GetGroups()[0]
	if outcome.GetPlaced() >= outcome.GetWanted() {
		return nil
	}
	if failed := outcome.GetExplanation().GetFailed(); outcome.GetPlaced() == 0 && len(failed) > 0 {
		return problem.New(problem.Unavailable, "", "the agent cannot run these tasks here: %s: %s", failed[0].GetCheck(), failed[0].GetDetail())
	}
	return problem.New(problem.Exhausted, "", "this host fits %d tasks of 16 MiB and 2 millicores, but %d are needed", outcome.GetPlaced(), outcome.GetWanted()).
		WithRemedy("reduce -tasks and -sleeping")
}

// lastEvent returns the last event of a job's terminal task, for use in an error.
func (h *host) lastEvent(job string) string {
	r, err := h.api.Allocs.ListAllocs(h.ctx, &berthv1.ListAllocsRequest{Job: job, Filter: `status == "failed" or status == "complete"`})
	if err != nil {
		return ""
	}
	for _, alloc := range r.GetAllocs() {
		for _, task := range alloc.GetTasks() {
			if n := len(task.GetEvents()); n > 0 {
				return ": " + task.GetEvents()[n-1].GetType() + ": " + task.GetEvents()[n-1].GetMessage()
			}
		}
	}
	return ""
}

// stopJobs stops all jobs and waits until the agent reports their tasks as terminated, which it
// does after removing their cgroups and other resources.
func (h *host) stopJobs(ctx context.Context) error {
	for _, name := range h.jobs {
		_, err := h.api.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: name})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return fmt.Errorf("stopping job %s: %w", name, err)
		}
	}
	for _, name := range h.jobs {
		err := h.watch(ctx, name, func(g *berthv1.GroupSummary) bool { return g.GetPending()+g.GetRunning() == 0 })
		if err != nil && !problem.Is(err, problem.NotFound) {
			return fmt.Errorf("waiting for job %s to stop: %w", name, err)
		}
	}
	h.jobs = nil
	return nil
}

// watch waits until done returns true for the job's only group.
func (h *host) watch(ctx context.Context, job string, done func(*berthv1.GroupSummary) bool) error {
	return cli.Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		s, err := h.api.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Job: job, Index: index, Wait: wait}, header)
		if err != nil {
			return false, err
		}
		return done(s.GetGroups()[0]), nil
	})
}

// stop stops the tasks and both daemons, by force if necessary.
func (h *host) stop() error {
	defer h.cancel(nil)
	var errs []error
	if h.api != nil {
		errs = append(errs, runCleanup(h.ctx, h.stopJobs), h.api.Close())
	}
	if h.agent != nil {
		errs = append(errs, h.agent.stop())
	}
	return errors.Join(append(errs, h.server.stop(), runCleanup(h.ctx, h.killShims))...)
}

// runCleanup runs a cleanup with stopTimeout, even if ctx is cancelled.
func runCleanup(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return do(ctx)
}
