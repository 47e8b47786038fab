package timeshare

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// serviceWait is how long a response waits for the side to enter service. Most switches take less, and their callers then
// need not wait for the status to be committed, or request it.
const serviceWait = 100 * time.Millisecond

// SwitchTimeShare implements TimeShareService.
func (s *Service) SwitchTimeShare(ctx context.Context, q *berthv1.SwitchTimeShareRequest) (*berthv1.SwitchTimeShareResponse, error) {
	if q.GetResume() && (q.GetSide() != "" || q.GetHold() != nil || q.GetForce()) {
		return nil, resource.Invalid("resume", "resume excludes side, hold and force")
	}
	if err := resource.CheckPeriod("hold", q.GetHold(), time.Second, workloadkind.MaxTurn); err != nil {
		return nil, err
	}
	var turn *berthv1.TimeShareTurn
	side := q.GetSide()
	err := problem.RetryStale(func() (err error) {
		view := s.Leader().Store.View()
		r := view.Resource(kind.Ref(rpc.NamespaceOf(q), q.GetName()))
		if r == nil || r.GetDeleteTime() != nil {
			return problem.New(problem.NotFound, "name", "time share %.80q not found in namespace %q", q.GetName(), rpc.NamespaceOf(q))
		}
		t := observe(view, r, kind.Spec(r))
		if turn, err = commanded(t, q, side, time.Now()); err != nil {
			return err
		}
		side, turn.Sequence = turn.GetSide(), t.turn.GetSequence()+1 // a retry must not switch back
		return s.commit(ctx, t, turn)
	})
	if err != nil {
		return nil, err
	}
	inService := !q.GetResume() && s.awaitService(ctx, kind.Ref(rpc.NamespaceOf(q), q.GetName()), side)
	return &berthv1.SwitchTimeShareResponse{Turn: turn, InService: inService}, nil
}

// awaitService reports whether a side has all its instances in service within serviceWait.
func (s *Service) awaitService(ctx context.Context, ref *berthv1.ResourceRef, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, serviceWait)
	defer cancel()
	for store := s.Leader().Store; ; {
		view := store.View()
		r := view.Resource(ref)
		if r == nil {
			return false
		}
		if side, _ := observe(view, r, kind.Spec(r)).side(name); side != nil && side.inService >= side.desired {
			return true
		}
		select {
		case <-store.Reached(view.Revision() + 1):
		case <-ctx.Done():
			return false
		}
	}
}

// commanded returns the turn that a request asks for. name is the side, or "" for the resting one.
func commanded(t *share, q *berthv1.SwitchTimeShareRequest, name string, now time.Time) (*berthv1.TimeShareTurn, error) {
	active, resting := t.side(t.turn.GetSide())
	if active == nil {
		return nil, problem.New(problem.Conflict, "name", "no job takes part in time share %q yet", q.GetName()).WithRemedy("run its jobs first")
	}
	turn := proto.CloneOf(t.turn)
	if turn.HeldUntil = nil; q.GetResume() {
		return turn, nil
	}
	switch to, _ := t.side(cmp.Or(name, resting.name)); {
	case to == nil:
		return nil, problem.New(problem.NotFound, "side", "time share %q has no side %.80q", q.GetName(), name).WithRemedy("use %s or %s", active.name, resting.name)
	case to == active:
	case !to.present:
		return nil, problem.New(problem.Conflict, "side", "no job of side %q runs", to.name).WithRemedy("start its jobs first")
	case !to.canServe() && !q.GetForce():
		return nil, problem.New(problem.Conflict, "force", "no instance of side %q is ready, so both sides would be out of service", to.name).
			WithRemedy("check the health of its jobs, or force the switch")
	default:
		turn.Side, turn.StartTime, turn.Reason = to.name, timestamppb.New(now), "a command"
	}
	switch p := planAt(t.spec, now); {
	case q.GetHold() != nil:
		turn.HeldUntil = timestamppb.New(now.Add(q.GetHold().AsDuration()))
	case p.side == "" && t.spec.GetOnDemand():
		turn.HeldUntil = timestamppb.New(earliest(now.Add(minTurn(t.spec)), p.until))
	case p.side != "" && p.side != turn.GetSide():
		turn.HeldUntil = timestamppb.New(earliest(now.Add(workloadkind.MaxTurn), p.until))
	}
	return turn, nil
}
