package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// queuedAfter is how long srun waits for its job before it says so.
	queuedAfter   = 2 * time.Second
	cancelTimeout = 10 * time.Second
)

// runRequest holds the options of srun.
type runRequest struct {
	*request
	pty, label, overlap, killOnBadExit bool
	jobID                              string
	// waitAfterExit is how long the other tasks may run after one has exited. 0: without a limit.
	waitAfterExit time.Duration
	// hasStep is set if a new job's command is not a task: the srun that it starts reports the failures of its own.
	hasStep bool
	// granted, if set, is called when a new job has started.
	granted func(id uint64)
}

func (r *runRequest) options(c *invocation) []option {
	return slices.Concat(r.request.options(c), []option{
		flag("pty", &r.pty), flag("l,label", &r.label), flag("overlap", &r.overlap), text("jobid=", &r.jobID),
		{spec: "K,kill-on-bad-exit[=]", set: func(value string) error { r.killOnBadExit = value != "0"; return nil }},
		{spec: "W,wait=", set: func(value string) error {
			seconds, err := strconv.ParseUint(value, 10, 31)
			if r.waitAfterExit = time.Duration(seconds) * time.Second; err != nil {
				return errors.New("use a number of seconds")
			}
			return nil
		}},
		{spec: "mpi=", hidden: true, set: func(value string) error {
			if r.mpi = value; value == "none" {
				r.mpi = ""
			}
			return nil
		}},
		c.cpuBind("cpu-bind="), c.cpuBind("cpu_bind="),
	}, harmless("u,unbuffered exact whole E,preserve-env"), c.ignored("slurmd-debug= X,disable-status quit-on-interrupt"),
		refused("accel-bind= I,immediate[=] resv-ports[=] multi-prog r,relative= het-group= bcast[=] prolog= epilog= task-prolog= task-epilog= x11[=] test-only"))
}

// cpuBind warns unless the value asks for no binding.
func (c *invocation) cpuBind(spec string) option {
	return option{spec: spec, hidden: true, set: func(value string) error {
		if !slices.Contains([]string{"q", "quiet", "no", "none"}, value) {
			c.warn("--cpu-bind is ignored: tasks are not bound to cores")
		}
		return nil
	}}
}

func (c *invocation) srun(ctx context.Context, args []string) error {
	r := &runRequest{request: newRequest()}
	command, err := c.parse(r.options(c), args, false)
	switch {
	case err != nil:
		return err
	case len(command) == 0:
		return invalid("no command given")
	case r.jobID != "" && (!c.inJob() || r.jobID != c.Getenv("SLURM_JOB_ID")):
		return invalid("--jobid can only name the current job; to run a command in another, use berth exec %s%s", slurm.JobPrefix, r.jobID)
	case c.inJob():
		return c.runStep(ctx, r, command)
	}
	// Only a job with one task that writes to srun can do without a step.
	direct := max(r.GetNodes(), r.GetTasks(), r.GetTasksPerNode(), uint32(len(r.GetNodeList()))) <= 1 && r.GetTasksPerGpu() == 0 && r.GetGpus() <= 1 &&
		!r.label && r.gpuBind == "" && r.GetOutput()+r.GetError()+r.GetInput() == ""
	r.Name = cmp.Or(r.GetName(), filepath.Base(command[0]))
	if r.hasStep = !direct && !r.pty; r.hasStep {
		command = slices.Concat([]string{stepd.BinDir + "/srun"}, r.stepArgs(), command)
	}
	return c.runAttached(ctx, r, command)
}

// runAttached runs a command as a new job, with this process's streams. The job ends with the command or this process.
func (c *invocation) runAttached(ctx context.Context, r *runRequest, command []string) error {
	r.Input, r.Output, r.Error, r.Interactive, r.NoRequeue = "", "", "", true, true
	q, err := r.submission(c, &berthv1.SlurmSecrets{Args: command})
	if err != nil {
		return err
	}
	ctx, stop := interruptible(ctx)
	defer stop()
	resp, err := c.submit(context.WithoutCancel(ctx), r.request, q) // otherwise the job could not be cancelled
	if err != nil {
		return err
	}
	code, err := c.attach(ctx, resp.GetId(), r)
	if err == nil {
		return &cli.ExitStatus{Code: code}
	}
	cancelCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	_, cancelErr := c.Client.Slurm.ControlSlurmJob(cancelCtx, &berthv1.ControlSlurmJobRequest{Id: resp.GetId(), Action: berthv1.ControlSlurmJobRequest_cancel})
	if ctx.Err() != nil && cancelErr == nil {
		fmt.Fprintf(c.Err, "%s: job %d was cancelled\n", c.name, resp.GetId())
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	}
	return err
}

// stepArgs returns the options that apply to the step of a new job. The step has all of the job's tasks.
func (r *runRequest) stepArgs() []string {
	return []string{
		"--input=" + r.GetInput(), "--output=" + r.GetOutput(), "--error=" + r.GetError(), "--open-mode=" + map[bool]string{true: "append", false: "truncate"}[r.GetAppend()],
		"--kill-on-bad-exit=" + map[bool]string{true: "1", false: "0"}[r.killOnBadExit], fmt.Sprintf("--wait=%.0f", r.waitAfterExit.Seconds()),
		map[bool]string{true: "--label", false: "--unbuffered"}[r.label], "--",
	}
}

// attach waits for a job, runs its command with this process's streams, and returns the exit code.
func (c *invocation) attach(ctx context.Context, id uint64, r *runRequest) (int, error) {
	queued := time.AfterFunc(queuedAfter, func() {
		if !r.quiet {
			fmt.Fprintf(c.Err, "%s: job %d queued and waiting for resources\n", c.name, id)
		}
	})
	defer queued.Stop()
	for {
		job, err := c.await(ctx, id, berthv1.ListSlurmJobsRequest_started)
		if err != nil {
			return 0, err
		}
		record := job.GetRecords()[0]
		if record.GetState() != berthv1.SlurmRecord_running {
			return 0, errEnded(job)
		}
		if queued.Stop(); r.granted != nil {
			r.granted(id)
			r.granted = nil
		}
		exit, err := c.exec(ctx, record.GetAllocId(), r.pty)
		switch {
		case problem.Is(err, problem.Conflict): // the task is still being prepared
			delay.Sleep(ctx, queuedAfter/10)
			continue
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case err == nil && !r.hasStep:
			c.reportExit(record.GetNodes()[0], exit)
		}
		if err == nil && exit.GetSignal() == 0 && exit.GetCode() < 128 {
			return int(exit.GetCode()), nil
		}
		return c.explainExit(ctx, id, exit, err)
	}
}

// reportExit prints the failure of a job's only task. berth-stepd exits with 128 plus the number of a signal.
func (c *invocation) reportExit(node string, exit *berthv1.ExecExit) {
	t := &task{node: node, exit: &berthv1.SlurmTaskFrame_Exit{Code: exit.GetCode(), Signal: exit.GetSignal()}}
	if signal := exit.GetCode() - 128; signal > 0 && signal < 32 {
		t.exit.Signal = uint32(signal)
	}
	t.report(c.Err)
}

// explainExit reports why a command was killed or its session was lost.
func (c *invocation) explainExit(ctx context.Context, id uint64, exit *berthv1.ExecExit, sessionErr error) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	job, err := c.await(ctx, id, berthv1.ListSlurmJobsRequest_finished)
	code := int(berthv1.ShellCode(int(exit.GetCode()), int(exit.GetSignal())))
	switch {
	case err != nil:
		return code, sessionErr
	case job.GetRecords()[0].GetState() > berthv1.SlurmRecord_failed:
		c.printError(errEnded(job))
		return max(code, 1), nil
	case exitCode(job) == 0:
		return 0, nil
	}
	return code, sessionErr
}

func errEnded(job *berthv1.SlurmJobStatus) error {
	return problem.New(problem.Conflict, "", "job %d has ended as %s", job.GetId(), stateName(job.GetRecords()[0])).
		WithRemedy("see berth status -n %s %s", job.GetNamespace(), job.GetJob())
}

func (c *invocation) exec(ctx context.Context, allocID string, pty bool) (*berthv1.ExecExit, error) {
	start := &berthv1.ExecStart{AllocId: allocID, Task: slurm.ScriptGroup, Command: []string{stepd.Program, stepd.Attach}, Tty: pty && c.Term.In, Env: map[string]string{}}
	session := client.Exec{Start: start, Stdin: c.In, Stdout: c.Out, Stderr: c.Err}
	if start.GetTty() {
		restore, resize, err := c.RawTerminal(start)
		if err != nil {
			return nil, err
		}
		defer restore()
		session.Resize = resize
	}
	return c.Client.Exec(ctx, session)
}
