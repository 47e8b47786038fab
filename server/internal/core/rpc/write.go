package rpc

import (
	"context"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// Propose calls controllers.Propose, and refuses an oversized entry as an invalid request.
func (b *Backend) Propose(ctx context.Context, set func(*berthv1.LogEntry)) (fsm.Result, error) {
	return controllers.Propose(ctx, func(ctx context.Context, entry *berthv1.LogEntry) (fsm.Result, error) {
		if size, limit := proto.Size(entry), fsm.SizeLimit(entry); size > limit {
			return fsm.Result{}, ErrTooLarge(size, limit)
		}
		return b.Proposer(ctx, entry)
	}, set)
}

// ErrTooLarge returns the error for a change that exceeds the size of a log entry.
func ErrTooLarge(size, limit int) error {
	return problem.New(problem.Invalid, "", "the change needs %d KiB in the Raft log; the limit is %d KiB", (size+1023)>>10, limit>>10).
		WithRemedy("shorten env, meta and config values, or split the job")
}

// NewEvaluation returns a pending evaluation of a job.
func NewEvaluation(job *berthv1.Job, trigger berthv1.Evaluation_Trigger) *berthv1.Evaluation {
	now := timestamppb.Now()
	return &berthv1.Evaluation{
		Id: uuid.NewString(), Namespace: job.GetNamespace(), Job: job.GetName(), JobVersion: job.GetVersion(),
		Trigger: trigger, Status: berthv1.Evaluation_pending, CreateTime: now, ModifyTime: now,
	}
}

// Evaluate requests an evaluation of a job.
func (b *Backend) Evaluate(ctx context.Context, job *berthv1.Job, trigger berthv1.Evaluation_Trigger) (*berthv1.Evaluation, error) {
	eval := NewEvaluation(job, trigger)
	_, err := b.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_EvaluationsCreated{EvaluationsCreated: &berthv1.EvaluationsCreated{
			Evaluations: []*berthv1.Evaluation{eval},
		}}
	})
	return eval, err
}

// CheckFeatures refuses a request that uses a feature which some server does not support yet.
func (b *Backend) CheckFeatures(req proto.Message) error {
	return b.Require(berthv1.RequirementOf(req))
}
