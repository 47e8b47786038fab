package rebalancer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// advance updates the moves of the current round, and starts those that are next.
func (p *policy) advance(ctx context.Context) error {
	for _, m := range p.active() {
		if err := p.observe(ctx, m); err != nil {
			return err
		}
	}
	round := p.active()
	if len(round) == 0 {
		return nil
	}
	if reason := p.obstacle(round); reason != "" {
		p.cancel(reason)
		if slices.ContainsFunc(round, func(m *berthv1.RebalanceMove) bool { return p.faultyNode(m) != "" }) {
			return p.release(ctx, p.resource) // remediation leaves held nodes alone
		}
		return nil
	}
	for _, m := range round {
		err := p.ops.Acquire(ctx, m.GetMove().GetFromNodeId(), owner(p.resource), nodeops.Budget{Nodes: p.spec.GetMaxNodes()}, true)
		if err != nil && !transient(ctx, err) {
			p.cancel(problem.From(err).Reason)
			return nil
		} else if err != nil {
			return err
		}
	}
	for i, m := range round {
		// Each source node and each job has one move at a time.
		blocked := slices.ContainsFunc(round[:i], func(o *berthv1.RebalanceMove) bool {
			a, b := m.GetMove(), o.GetMove()
			return a.GetFromNodeId() == b.GetFromNodeId() || a.GetNamespace() == b.GetNamespace() && a.GetJob() == b.GetJob()
		})
		if m.GetState() == berthv1.RebalanceMove_pending && !blocked {
			if err := p.start(ctx, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// transient reports whether a request may have been applied, or should be repeated.
func transient(ctx context.Context, err error) bool {
	var known *problem.Error
	return ctx.Err() != nil || errors.Is(err, consensus.ErrNotLeader) || !errors.As(err, &known) || known.Kind == problem.Unavailable
}

// obstacle returns why no further move of the round may start, or "".
func (p *policy) obstacle(round []*berthv1.RebalanceMove) string {
	if round[0].GetRound() < p.resource.GetSpecRevision() {
		return "the policy was changed"
	}
	for _, m := range round {
		move := m.GetMove()
		from, to := p.view.Node(move.GetFromNodeId()), p.view.Node(move.GetToNodeId())
		pending, a := m.GetState() == berthv1.RebalanceMove_pending, p.view.Alloc(move.GetAllocId())
		switch {
		case p.faultyNode(m) != "":
			return fmt.Sprintf("node %s is not ready, is draining or has a fault", p.faultyNode(m))
		case from.GetHold().GetOverridden() || from.GetHold() == nil && from.GetEligibility() != berthv1.Node_eligible:
			return "an operator changed node " + from.GetName()
		case pending && (to.GetHold() != nil || to.GetEligibility() != berthv1.Node_eligible):
			return fmt.Sprintf("node %s is held or ineligible", to.GetName())
		case pending && (a == nil || !a.Wanted() || a.GetStatus() != berthv1.Alloc_running):
			return "an allocation of the round is no longer running"
		case pending && p.view.SchedulerConfig().GetPaused():
			return "the scheduler is paused"
		}
	}
	return ""
}

// faultyNode returns the name of a move's source or destination if that node is disturbed, or "".
func (p *policy) faultyNode(m *berthv1.RebalanceMove) string {
	switch move := m.GetMove(); {
	case !scheduler.Undisturbed(p.view.Node(move.GetFromNodeId())):
		return move.GetFromNode()
	case !scheduler.Undisturbed(p.view.Node(move.GetToNodeId())):
		return move.GetToNode()
	}
	return ""
}

// cancel cancels the moves that have not started.
func (p *policy) cancel(reason string) {
	for _, m := range p.active() {
		if m.GetState() == berthv1.RebalanceMove_pending {
			p.finish(m, berthv1.RebalanceMove_cancelled, reason)
		}
	}
}

func (p *policy) finish(m *berthv1.RebalanceMove, state berthv1.RebalanceMove_State, reason string) {
	m.State, m.Error, m.Time = state, fmt.Sprintf("%.200s", reason), timestamppb.New(p.now)
	move := m.GetMove()
	p.finished.WithLabelValues(p.resource.GetName(), move.GetGoal(), state.String()).Inc()
	p.log.Info("rebalancing move "+state.String(), "policy", p.resource.GetName(), "alloc", move.GetAllocId(), "from", move.GetFromNode(), "to", move.GetToNode(),
		"reason", move.GetReason(), "error", reason)
}

// fail ends a move, and with it the round, whose goal depends on all its moves.
func (p *policy) fail(m *berthv1.RebalanceMove, reason string) {
	p.finish(m, berthv1.RebalanceMove_failed, reason)
	for _, o := range p.active() {
		if o.GetState() == berthv1.RebalanceMove_pending && !p.adopt(o) {
			p.finish(o, berthv1.RebalanceMove_cancelled, "another move of the round failed")
		}
	}
}

func (p *policy) start(ctx context.Context, m *berthv1.RebalanceMove) error {
	move := m.GetMove()
	placed, err := p.loop.Migrate(ctx, p.view.Alloc(move.GetAllocId()), move.GetToNodeId(), !move.GetLive())
	if err != nil && transient(ctx, err) {
		return err
	}
	if p.started(m, placed.GetAllocId()); err != nil {
		p.fail(m, problem.From(err).Reason)
	}
	return nil
}

// started charges a move to the budget. A refused move counts too, which starts its cooldown.
func (p *policy) started(m *berthv1.RebalanceMove, successor string) {
	m.State, m.NewAllocId, m.Time = berthv1.RebalanceMove_moving, successor, timestamppb.New(p.now)
	p.journal = p.journal.Add(m.GetMove(), p.now)
}

// adopt reports whether a pending move has already started, as before a leader change, and records that.
func (p *policy) adopt(m *berthv1.RebalanceMove) bool {
	for a := range p.view.AllocsByNode(m.GetMove().GetToNodeId()) {
		if a.GetPreviousAlloc() == m.GetMove().GetAllocId() && a.GetCreateRevision() > m.GetRound() {
			p.started(m, a.GetId())
			return true
		}
	}
	return false
}

// observe updates a move from its allocations.
func (p *policy) observe(ctx context.Context, m *berthv1.RebalanceMove) error {
	if !m.Active() || m.GetState() == berthv1.RebalanceMove_pending && !p.adopt(m) {
		return nil
	}
	old, next := p.view.Alloc(m.GetMove().GetAllocId()), p.view.Alloc(m.GetNewAllocId())
	timeout := p.spec.GetTimeout().AsDuration()
	switch {
	case next == nil:
		p.fail(m, "the new allocation was deleted")
	case next.GetStatus() == berthv1.Alloc_complete && next.Wanted() && old.MovedTo() == next.GetId(): // a batch VM has finished since
		p.finish(m, berthv1.RebalanceMove_done, "")
	case next.Terminal() || !next.Wanted():
		p.fail(m, cmp.Or(next.GetDesiredReason(), next.GetStatusReason(), "the new allocation exited"))
	case next.GetHealth() == berthv1.Alloc_unhealthy:
		p.fail(m, "the new allocation is unhealthy")
	case (old == nil || old.Terminal()) && p.available(next):
		p.finish(m, berthv1.RebalanceMove_done, "")
	case p.now.Sub(m.GetTime().AsTime()) >= timeout:
		reason := fmt.Sprintf("the move did not finish within %s", timeout)
		if next.Awaits() && old.MovedTo() == "" { // the VM keeps running on its source
			err := controllers.Commit(ctx, p.ops.Propose, func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{{AllocId: next.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason}}}}
			})
			if err != nil {
				return fmt.Errorf("cancelling a migration: %w", err)
			}
		}
		p.fail(m, reason)
	}
	return nil
}

// available reports whether a successor runs. A restarted one must also pass its checks, so that
// the next instance of its job stays up until then.
func (p *policy) available(a *berthv1.Alloc) bool {
	if a.GetStatus() != berthv1.Alloc_running || a.GetIncoming() {
		return a.GetStatus() == berthv1.Alloc_running
	}
	for i := range p.view.ServicesOfAlloc(a.GetId()) {
		if !i.GetReportedReady() && !i.LacksOnlyRole() {
			return false
		}
	}
	update := p.view.Job(a.GetNamespace(), a.GetJob()).GroupNamed(a.GetGroup()).GetUpdate()
	return update == nil || update.GetHealth() == "manual" || a.GetHealth() == berthv1.Alloc_healthy
}
