package clustercheck

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	"github.com/berthd/berth/internal/fleet/probe"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/schedule"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	taskName = "check"
	toolPath = tasktool.TaskDir + "/" + tasktool.File
	// startTimeout is how long a task may take to start, and probeTimeout how long a probe may run in it.
	startTimeout, probeTimeout = 2 * time.Minute, 5 * time.Minute
	// maxRunTime ends a job that nothing else has stopped. The network test keeps its jobs until all hosts are done.
	maxRunTime = 2 * time.Hour
	// maxOutput limits what is read from a task.
	maxOutput = 64 << 10
)

// newGroup returns a group with one task that is never restarted or replaced, and has no network.
func newGroup(task *berthv1.Task) *berthv1.Group {
	task.Name, task.KillTimeout = taskName, durationpb.New(time.Second)
	return &berthv1.Group{
		Name: taskName, Tasks: []*berthv1.Task{task}, DiskMib: 100, Network: &berthv1.Network{Mode: "none"},
		Restart: &berthv1.RestartPolicy{Attempts: new(uint32)}, Reschedule: &berthv1.ReschedulePolicy{Attempts: new(uint32)},
	}
}

func containerTask(n *berthv1.Node) *berthv1.Task {
	return &berthv1.Task{Driver: "container", Resources: &berthv1.Resources{}, Config: resource.Encode(&berthv1.ContainerConfig{
		Image: "oci-archive:" + filesOf(n) + "/" + checkfiles.Image, Entrypoint: []string{toolPath}, Args: []string{probe.Verb, "serve"},
	})}
}

// probeGroup returns a group in which probes can run. It prefers the exec driver, which needs no engine and no image.
func probeGroup(n *berthv1.Node) (*berthv1.Group, error) {
	switch {
	case driverOf(n, "exec").GetHealthy():
		config := &berthv1.ExecConfig{Command: toolPath, Args: []string{probe.Verb, "serve"}}
		return newGroup(&berthv1.Task{Driver: "exec", Resources: &berthv1.Resources{}, Config: resource.Encode(config)}), nil
	case driverOf(n, "container").GetHealthy() && filesOf(n) != "":
		return newGroup(containerTask(n)), nil
	}
	return nil, skipped("the test needs the driver exec or container, and the host has neither")
}

func driverOf(n *berthv1.Node, name string) *berthv1.DriverInfo {
	if i := slices.IndexFunc(n.GetDrivers(), func(d *berthv1.DriverInfo) bool { return d.GetName() == name }); i >= 0 {
		return n.GetDrivers()[i]
	}
	return nil
}

func filesOf(n *berthv1.Node) string { return n.GetAttributes()[berthv1.AttributeCheckFiles] }

// submit registers a job that runs a group on one of the nodes. The job has the lowest priority and preempts nothing, so
// it takes only free capacity. It bypasses admission, because tenants' limits and policies do not apply to Berth's tests.
func (t *run) submit(ctx context.Context, purpose string, g *berthv1.Group, nodes ...*berthv1.Node) (*berthv1.Job, error) {
	var ids []string
	for _, n := range nodes {
		ids = append(ids, n.GetId())
	}
	job := &berthv1.Job{
		Name: t.name(purpose), Namespace: namespace, Type: berthv1.Job_batch, Groups: []*berthv1.Group{g}, Priority: 1, Preempt: new(false),
		NodePool: scheduler.AllPools, Tolerations: []*berthv1.Toleration{{Operator: "exists"}}, MaxRunTime: durationpb.New(maxRunTime),
		Constraints: []*berthv1.Constraint{{Attribute: "node.id", Operator: "any_of", Value: strings.Join(ids, ",")}},
	}
	if err := problem.Join(problem.Invalid, "the test's job has several problems", jobspec.Validate(job)); err != nil {
		return nil, unknown("the test's job is invalid: %v", err).then("report this as a bug in Berth")
	}
	job = jobspec.Canonicalize(job)
	job.Owner, job.Version, job.SubmitTime = t.owner, 1, timestamppb.Now()
	return job, t.commit(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
			Job: job, Check: true, Evaluation: schedule.NewEvaluation(job, uuid.NewString(), time.Now()),
		}}
	})
}

// with runs a group on one of the nodes while use runs.
func (t *run) with(ctx context.Context, purpose string, g *berthv1.Group, use func(*berthv1.Alloc) error, nodes ...*berthv1.Node) error {
	job, err := t.submit(ctx, purpose, g, nodes...)
	if err != nil {
		return err
	}
	defer func() { _ = t.stop(ctx, job) }() // the final cleanup reports what remains
	a, err := t.awaitRunning(ctx, job, "")
	if err != nil {
		return err
	}
	if err = use(a); err != nil {
		return cmp.Or(preempted(t.Store.View().Alloc(a.GetId())), err)
	}
	return nil
}

// probeOnce runs one probe in a new job.
func (t *run) probeOnce(ctx context.Context, n *berthv1.Node, g *berthv1.Group, args ...string) (r probe.Result, err error) {
	err = t.with(ctx, args[0], g, func(a *berthv1.Alloc) (err error) {
		r, err = t.probe(ctx, a, args...)
		return err
	}, n)
	return r, err
}

func jobTopics(job *berthv1.Job) []state.Topic {
	key := state.JobKey(namespace, job.GetName())
	return []state.Topic{{Table: state.TableJobs, Key: key}, {Table: state.TableAllocs, Key: key}, {Table: state.TableEvaluations, Key: key}}
}

// await calls pending after each change of the topics, until that returns "" or an error. After the timeout, the
// last description of what is pending becomes a failure.
func (c *Controller) await(ctx context.Context, timeout time.Duration, topics []state.Topic, pending func(*state.View) (string, error)) error {
	for expired := time.After(timeout); ; {
		watch := c.Store.Watch(topics...)
		what, err := pending(c.Store.View())
		if what != "" && err == nil {
			select {
			case <-watch.C:
			case <-expired:
				err = failed("after %s, %s", timeout, what)
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}
		if watch.Close(); what == "" || err != nil {
			return err
		}
	}
}

// awaitRunning waits for the job's allocation that succeeds previous, which is "" for the first.
func (t *run) awaitRunning(ctx context.Context, job *berthv1.Job, previous string) (running *berthv1.Alloc, err error) {
	err = t.await(ctx, startTimeout, jobTopics(job), func(view *state.View) (string, error) {
		for a := range view.AllocsByJob(namespace, job.GetName()) {
			switch {
			case a.GetPreviousAlloc() != previous:
				continue
			case a.Terminal() || !a.Wanted():
				if err := preempted(a); err != nil {
					return "", err
				}
				return "", failed("%s", reasonOf(a))
			case a.GetStatus() == berthv1.Alloc_running && a.Ran():
				running = a
				return "", nil
			}
			return "the task has not started: " + reasonOf(a), nil
		}
		for eval := range view.EvaluationsByJob(namespace, job.GetName()) {
			for _, g := range eval.GetGroups() {
				if eval.GetStatus() == berthv1.Evaluation_blocked && g.GetExplanation() != nil {
					return "", unplaced(g.GetExplanation())
				}
			}
		}
		return "the scheduler has not placed the test; it may be paused", nil
	})
	return running, err
}

// lostAgent returns the result for an error of a stream to an agent. A broken connection says nothing about the test.
func lostAgent(err error) error {
	if problem.Is(err, problem.Unavailable) {
		return unknown("the connection to the agent was lost: %s", problem.From(err).Reason).then("check that the host and its agent are running")
	}
	return err
}

func preempted(a *berthv1.Alloc) error {
	if a.GetDesired() == berthv1.Alloc_evict {
		return skipped("a workload needed the test's capacity")
	}
	return nil
}

// reasonOf returns the latest news of an allocation that does not run.
func reasonOf(a *berthv1.Alloc) string {
	for _, task := range a.GetTasks() {
		for _, e := range slices.Backward(task.GetEvents()) {
			if e.GetMessage() != "" && a.GetStatusReason() == "" {
				return e.GetMessage()
			}
		}
	}
	return cmp.Or(a.GetStatusReason(), a.GetDesiredReason(), "its agent reports nothing")
}

// unplaced distinguishes a host that is busy from one that cannot run the test.
func unplaced(e *berthv1.Explanation) error {
	for _, near := range e.GetNearest() {
		for _, s := range near.GetShortfalls() {
			return skipped("no free capacity: %s", s.GetText())
		}
	}
	var details []string
	for _, f := range e.GetFailed() {
		switch f.GetCheck() {
		case "held", "whole_node":
			return skipped("no free capacity: %s", f.GetDetail())
		case "constraint", "status": // these exclude the other nodes
		default:
			details = append(details, f.GetDetail())
		}
	}
	if len(details) > 0 { // the explanation covers all nodes, so some details may be those of others
		return unknown("the scheduler cannot place the test, for one of these reasons: %s", strings.Join(details, "; "))
	}
	return skipped("no free capacity for its job, which needs %s", e.GetNeeds())
}

// probe runs a probe in an allocation. It returns an error if that fails, too.
func (t *run) probe(ctx context.Context, a *berthv1.Alloc, args ...string) (r probe.Result, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, failed("the test has not finished after %s", probeTimeout))
	defer cancel()
	var stdout, stderr bytes.Buffer
	start := &berthv1.ExecStart{AllocId: a.GetId(), Task: taskName, Tool: true, Command: append([]string{tasktool.Name, probe.Verb}, args...)}
	err = t.Order(ctx, a.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Exec{Exec: start}}, func(f *berthv1.StreamFrame) error {
		stdout.Write(f.GetExec().GetStdout())
		if stderr.Write(f.GetExec().GetStderr()); stdout.Len()+stderr.Len() > maxOutput {
			return errors.New("the test has printed too much")
		}
		return nil
	})
	switch {
	case err != nil:
		return r, lostAgent(err)
	case json.Unmarshal(stdout.Bytes(), &r) != nil:
		return r, failed("the test has ended without a result: %s", cmp.Or(stderr.String(), "it was killed"))
	case r.Error != "":
		return r, failed("%s", r.Error)
	}
	return r, nil
}
