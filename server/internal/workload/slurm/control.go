package slurm

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/people"
	"github.com/berthd/berth/server/internal/workload/runas"
	"github.com/berthd/berth/server/internal/workload/slurm/record"
)

// controlAttempts bounds the retries after concurrent changes of a job.
const controlAttempts = 10

var signalTargets = map[berthv1.ControlSlurmJobRequest_Action]string{
	berthv1.ControlSlurmJobRequest_signal_steps:  stepd.ToSteps,
	berthv1.ControlSlurmJobRequest_signal_script: stepd.ToScript,
	berthv1.ControlSlurmJobRequest_signal_all:    stepd.ToAll,
}

// ControlSlurmJob implements berthv1.SlurmServiceServer.
func (s *Service) ControlSlurmJob(ctx context.Context, q *berthv1.ControlSlurmJobRequest) (*berthv1.ControlSlurmJobResponse, error) {
	for try := 1; ; try++ {
		finished, err := s.control(ctx, q)
		if !problem.Is(err, problem.Conflict) || q.GetAction() != berthv1.ControlSlurmJobRequest_cancel && !isChange(q) || try == controlAttempts {
			return &berthv1.ControlSlurmJobResponse{Finished: finished}, err
		}
	}
}

func (s *Service) control(ctx context.Context, q *berthv1.ControlSlurmJobRequest) (finished bool, _ error) {
	view := s.Store.View()
	found := find(ctx, view, q.GetId())
	if len(found) == 0 {
		return false, problem.New(problem.NotFound, "", "invalid job id specified: %d", q.GetId())
	}
	finished = true
	for _, job := range slices.Backward(found) { // cancelling an element may release a later one
		done, err := s.controlJob(ctx, view, job, q)
		if err != nil {
			return false, err
		}
		finished = finished && done
	}
	return finished, nil
}

func (s *Service) controlJob(ctx context.Context, view *state.View, job *berthv1.Job, q *berthv1.ControlSlurmJobRequest) (finished bool, _ error) {
	if !rpc.PermissionsOf(ctx).Allows(acl.Submit, job.GetNamespace()) {
		return false, rpc.CallerOf(ctx).Denied("", acl.Submit, " in namespace "+strconv.Quote(job.GetNamespace()))
	}
	if err := runas.Authorize(ctx, job); err != nil {
		return false, err
	}
	status := record.Status(view, job)
	positions, allocs, err := unfinished(job, status, q)
	if err != nil || len(positions) == 0 || job.GetStopped() {
		return err == nil, err
	}
	author := people.Author(rpc.TokenOf(ctx), rpc.UserOf(ctx))
	switch target := signalTargets[q.GetAction()]; {
	case target != "":
		return false, s.signal(ctx, allocs, target, q.GetSignalName())
	case q.GetAction() == berthv1.ControlSlurmJobRequest_requeue:
		return false, s.requeue(ctx, job, allocs)
	case isChange(q):
		return false, s.change(ctx, view, job, status, len(positions), q)
	case q.GetAction() != berthv1.ControlSlurmJobRequest_cancel:
		return false, problem.New(problem.Invalid, "action", "no action specified")
	case job.GetSlurm().Element != nil, q.GetId() == job.GetSlurm().GetId() && len(q.GetArrayTasks()) == 0:
		return false, runas.Stop(ctx, s.Host, job, author)
	}
	next := proto.CloneOf(job)
	next.Slurm = record.WithCanceller(view, next, author)
	next.Slurm.Cancelled = slices.Compact(slices.Sorted(slices.Values(append(next.Slurm.Cancelled, positions...))))
	return false, s.Core.UpdateJob(ctx, next, job, job.GetUpdatedBy())
}

// unfinished returns the positions of the selected elements that have not finished, and the allocations of
// those that run.
func unfinished(job *berthv1.Job, status *berthv1.SlurmJobStatus, q *berthv1.ControlSlurmJobRequest) (positions []uint32, allocs []string, _ error) {
	array, selected := job.GetSlurm().GetOptions().GetArray(), map[uint32]bool{}
	for _, task := range q.GetArrayTasks() {
		if _, found := slices.BinarySearch(array, task); found {
			selected[task] = true
		}
	}
	if len(q.GetArrayTasks()) > 0 && len(selected) == 0 {
		return nil, nil, problem.New(problem.NotFound, "", "invalid job id specified: %d_%d", q.GetId(), q.GetArrayTasks()[0])
	}
	if len(selected) == 0 && q.GetId() != status.GetId() {
		selected[array[q.GetId()-status.GetId()]] = true
	}
	for _, r := range status.GetRecords() {
		before := len(positions)
		if len(array) == 0 && !record.Finished(r) {
			positions = []uint32{0}
		}
		for _, task := range r.GetArrayTasks() {
			if position, _ := slices.BinarySearch(array, task); !record.Finished(r) && (len(selected) == 0 || selected[task]) {
				positions = append(positions, uint32(position))
			}
		}
		if len(positions) > before && r.GetState() == berthv1.SlurmRecord_running {
			allocs = append(allocs, r.GetAllocId())
		}
	}
	return positions, allocs, nil
}

func (s *Service) requeue(ctx context.Context, job *berthv1.Job, allocs []string) error {
	if job.GetSlurm().GetOptions().GetNoRequeue() {
		return problem.New(problem.Conflict, "", "job %d cannot be requeued: it has --no-requeue, or srun submitted it", job.GetSlurm().GetId())
	}
	var errs []error
	for _, id := range allocs {
		_, err := s.Core.StopAlloc(ctx, &berthv1.StopAllocRequest{AllocId: id})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// signal has the program in each task send a signal, because a driver reaches only the first process.
func (s *Service) signal(ctx context.Context, allocs []string, target, name string) error {
	signal := unix.SignalNum(name)
	if signal == 0 {
		return problem.New(problem.Invalid, "signal_name", "unknown signal %.40q", name).WithRemedy("use a name such as SIGUSR1")
	}
	var errs []error
	for _, id := range allocs {
		start := &berthv1.ExecStart{AllocId: id, Task: slurm.ScriptGroup, Command: []string{stepd.Program, stepd.Signal, target, strconv.Itoa(int(signal))}}
		order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Exec{Exec: start}}
		errs = append(errs, s.FollowAlloc(ctx, &start.AllocId, &start.Task, rpc.OneTask, order, func(*berthv1.StreamFrame) error { return nil }))
	}
	return errors.Join(errs...)
}
