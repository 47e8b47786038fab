package api

import (
	"context"
	"regexp"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
)

const defaultNamespace = fsm.DefaultNamespace

// propose commits a log entry. If the FSM rejects the entry, propose returns the FSM's error.
func (a *API) propose(ctx context.Context, set func(*berthv1.LogEntry)) (fsm.Result, error) {
	entry := fsm.NewEntry(time.Now(), set)
	if size, limit := proto.Size(entry), fsm.SizeLimit(entry); size > limit {
		return fsm.Result{}, errTooLarge(size, limit)
	}
	result, err := a.proposer.Propose(ctx, entry)
	if err != nil {
		return result, err
	}
	return result, result.Err
}

// errTooLarge returns the error for a change that exceeds the size of a log entry.
func errTooLarge(size, limit int) error {
	return problem.New(problem.Invalid, "", "the change needs %d KiB in the Raft log; the limit is %d KiB", (size+1023)>>10, limit>>10).
		WithRemedy("shorten env, meta and config values, or split the job")
}

// newEvaluation returns a pending evaluation of a job.
func newEvaluation(job *berthv1.Job, trigger berthv1.Evaluation_Trigger) *berthv1.Evaluation {
	now := timestamppb.Now()
	return &berthv1.Evaluation{
		Id: uuid.NewString(), Namespace: job.GetNamespace(), Job: job.GetName(), JobVersion: job.GetVersion(),
		Trigger: trigger, Status: berthv1.Evaluation_pending, CreateTime: now, ModifyTime: now,
	}
}

// evaluate requests an evaluation of a job.
func (a *API) evaluate(ctx context.Context, job *berthv1.Job, trigger berthv1.Evaluation_Trigger) (*berthv1.Evaluation, error) {
	eval := newEvaluation(job, trigger)
	_, err := a.propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_EvaluationsCreated{EvaluationsCreated: &berthv1.EvaluationsCreated{
			Evaluations: []*berthv1.Evaluation{eval},
		}}
	})
	return eval, err
}

var namePattern = regexp.MustCompile(`^[a-z0-9-]{1,64}$`)

func checkNamespaceName(field, name string) error {
	if namePattern.MatchString(name) {
		return nil
	}
	return problem.New(problem.Invalid, field, "invalid namespace name %q", name).
		WithRemedy("use 1 to 64 lower-case letters, digits and hyphens")
}
