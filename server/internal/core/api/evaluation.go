package api

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// evaluationService reads evaluations.
type evaluationService struct {
	berthv1.UnimplementedEvaluationServiceServer
	a *API
}

func (s evaluationService) ListEvaluations(ctx context.Context, q *berthv1.ListEvaluationsRequest) (*berthv1.ListEvaluationsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Evaluation{})
	if err != nil {
		return nil, err
	}
	ns := rpc.NamespaceOf(q)
	topic, key := state.Topic{Table: state.TableEvaluations}, (*berthv1.Evaluation).GetId
	ofJob := q.GetJob() != "" && ns != rpc.AnyNamespace
	if ofJob {
		topic.Key, key = state.JobKey(ns, q.GetJob()), ageKey
	}
	return rpc.Read(ctx, s.a.backend, q, []state.Topic{topic}, func(view *state.View) (*berthv1.ListEvaluationsResponse, error) {
		var items iter.Seq[*berthv1.Evaluation]
		if ofJob {
			items = newestFirst(view, ns, q.GetJob(), p.From)
		} else {
			items = rpc.FilterSeq(view.Evaluations(p.Start()), func(e *berthv1.Evaluation) bool {
				return (ns == rpc.AnyNamespace || e.GetNamespace() == ns) && (q.GetJob() == "" || e.GetJob() == q.GetJob())
			})
		}
		items = rpc.WithPrefix(items, p.Prefix, (*berthv1.Evaluation).GetId, !ofJob)
		page, next, err := p.Page(ctx, items, key)
		return &berthv1.ListEvaluationsResponse{Evaluations: page, NextPageToken: next}, err
	})
}

// ageKey orders a job's evaluations by age.
func ageKey(e *berthv1.Evaluation) string {
	return fmt.Sprintf("%020d/%s", e.GetCreateRevision(), e.GetId())
}

// newestFirst returns a job's evaluations, newest first, starting at the key from. An empty key
// selects all evaluations.
func newestFirst(view *state.View, namespace, job, from string) iter.Seq[*berthv1.Evaluation] {
	all := slices.Collect(view.EvaluationsByJob(namespace, job))
	slices.Reverse(all)
	return rpc.FilterSeq(slices.Values(all), func(e *berthv1.Evaluation) bool { return from == "" || ageKey(e) <= from })
}

func (s jobService) ExplainJob(ctx context.Context, q *berthv1.ExplainJobRequest) (*berthv1.Evaluation, error) {
	job, err := findJob(s.a.store.View(), rpc.NamespaceOf(q), q.GetJob())
	if err != nil {
		return nil, err
	}
	if !q.GetStale() {
		if e, err := s.a.planner.Why(ctx, job.GetNamespace(), job.GetName()); e != nil || err != nil {
			return e, err
		}
	}
	if e := newestEvaluation(s.a.store.View(), job); e != nil {
		return e, nil
	}
	return nil, problem.New(problem.NotFound, "job", "job %q has no stored evaluation", job.GetName()).WithRemedy("create one with %s %s", problem.Command("berth job eval"), job.GetName())
}

func (s evaluationService) GetEvaluation(ctx context.Context, q *berthv1.GetEvaluationRequest) (*berthv1.Evaluation, error) {
	eval, err := rpc.Evaluations.Find(s.a.store.View(), q.GetEvaluationId())
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableEvaluations, Key: eval.GetId()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Evaluation, error) {
		return rpc.Evaluations.Find(view, eval.GetId())
	})
}
