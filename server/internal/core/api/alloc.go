package api

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// allocService manages allocations. alloc_access.go serves logs, exec and files.
type allocService struct {
	berthv1.UnimplementedAllocServiceServer
	a *API
}

func (s allocService) ListAllocs(ctx context.Context, q *berthv1.ListAllocsRequest) (*berthv1.ListAllocsResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Alloc{})
	if err != nil {
		return nil, err
	}
	return rpc.Read(ctx, s.a.backend, q, topicsOfAllocs(q), func(view *state.View) (*berthv1.ListAllocsResponse, error) {
		items, next, err := p.Page(ctx, pageOfAllocs(view, q, p), (*berthv1.Alloc).GetId)
		for i, alloc := range items {
			items[i] = withRestore(view, alloc)
		}
		return &berthv1.ListAllocsResponse{Allocs: items, NextPageToken: next}, err
	})
}

// topicsOfAllocs returns the narrowest topic that an allocation list depends on.
func topicsOfAllocs(q *berthv1.ListAllocsRequest) []state.Topic {
	topic := state.Topic{Table: state.TableAllocs}
	switch ns := rpc.NamespaceOf(q); {
	case q.GetJob() != "" && ns != rpc.AnyNamespace:
		topic.Key = state.JobKey(ns, q.GetJob())
	case q.GetNodeId() != "":
		topic.Key = state.NodeKey(q.GetNodeId())
	}
	return []state.Topic{topic}
}

// pageOfAllocs returns a page's candidates in ID order. It uses the most selective index, and then
// applies the other criteria.
func pageOfAllocs(view *state.View, q *berthv1.ListAllocsRequest, p *rpc.Pager[*berthv1.Alloc]) iter.Seq[*berthv1.Alloc] {
	ns := rpc.NamespaceOf(q)
	var items iter.Seq[*berthv1.Alloc]
	switch {
	case q.GetJob() != "" && ns != rpc.AnyNamespace:
		items = view.AllocsByJobFrom(ns, q.GetJob(), p.Start())
	case q.GetNodeId() != "":
		items = skipBefore(view.AllocsByNode(q.GetNodeId()), p.Start(), (*berthv1.Alloc).GetId)
	case q.GetEvalId() != "":
		items = skipBefore(view.AllocsByEval(q.GetEvalId()), p.Start(), (*berthv1.Alloc).GetId)
	default:
		items = view.Allocs(p.Start())
	}
	return rpc.FilterSeq(rpc.WithPrefix(items, p.Prefix, (*berthv1.Alloc).GetId, true), func(a *berthv1.Alloc) bool {
		return (ns == rpc.AnyNamespace || a.GetNamespace() == ns) &&
			(q.GetJob() == "" || a.GetJob() == q.GetJob()) &&
			(q.GetNodeId() == "" || a.GetNodeId() == q.GetNodeId()) &&
			(q.GetEvalId() == "" || a.GetEvalId() == q.GetEvalId())
	})
}

func (s allocService) GetAlloc(ctx context.Context, q *berthv1.GetAllocRequest) (*berthv1.Alloc, error) {
	alloc, err := rpc.Allocs.Find(s.a.store.View(), q.GetAllocId())
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableAllocs, Key: alloc.GetId()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Alloc, error) {
		current, err := rpc.Allocs.Find(view, alloc.GetId())
		return withRestore(view, current), err
	})
}

// withRestore returns an allocation, which may be nil, with the restore of its volumes. It does not modify alloc.
func withRestore(view *state.View, alloc *berthv1.Alloc) *berthv1.Alloc {
	if restore := volumerules.RestoreOfAlloc(view, alloc, time.Now()); restore != nil {
		alloc = proto.CloneOf(alloc)
		alloc.Restore = restore
	}
	return alloc
}

func (s allocService) StopAlloc(ctx context.Context, q *berthv1.StopAllocRequest) (*berthv1.StopAllocResponse, error) {
	view := s.a.store.View()
	alloc, err := rpc.Allocs.Find(view, q.GetAllocId())
	if err != nil {
		return nil, err
	}
	if alloc.Ended() || alloc.Terminal() && !q.GetForce() {
		return nil, problem.New(problem.Conflict, "alloc_id", "allocation %s has already terminated: %s", alloc.GetId(), alloc.GetStatus())
	}
	job, err := findJob(view, alloc.GetNamespace(), alloc.GetJob())
	if err != nil {
		return nil, err
	}
	change, err := manualStop(alloc, job, view.Node(alloc.GetNodeId()), q)
	if err != nil {
		return nil, err
	}
	eval := rpc.NewEvaluation(job, berthv1.Evaluation_requested)
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{change}, Evaluations: []*berthv1.Evaluation{eval}}}
	})
	return &berthv1.StopAllocResponse{EvaluationId: eval.GetId()}, err
}

// manualStop returns the change for an operator's stop request.
func manualStop(alloc *berthv1.Alloc, job *berthv1.Job, node *berthv1.Node, q *berthv1.StopAllocRequest) (*berthv1.AllocChange, error) {
	change := &berthv1.AllocChange{AllocId: alloc.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: slurm.ReasonStoppedByUser}
	if q.GetReschedule() {
		if t := job.GetType(); t == berthv1.Job_system || t == berthv1.Job_sysbatch {
			return nil, problem.New(problem.Invalid, "reschedule", "%s belongs to a %s job, which has one instance on every node", alloc.Name(), t).
				WithRemedy("stop it without reschedule, or drain the node")
		}
		change.DesiredReason, change.Moved = "rescheduled by a user", true
	}
	if q.GetForce() {
		if s := node.GetStatus(); s != berthv1.Node_down && s != berthv1.Node_disconnected && node != nil {
			return nil, problem.New(problem.Conflict, "force", "node %s is %s: its agent stops the allocation itself", node.GetName(), s).
				WithRemedy("stop it without force; force is for nodes that are down")
		}
		change.Status, change.StatusReason = berthv1.Alloc_failed.Enum(), "force-stopped by an operator while its node was down"
	}
	return change, nil
}

// skipBefore skips the ordered items whose ID is below start.
func skipBefore[T any](items iter.Seq[T], start string, id func(T) string) iter.Seq[T] {
	if start == "" {
		return items
	}
	return rpc.FilterSeq(items, func(item T) bool { return id(item) >= start })
}
