package reconcile

import (
	"fmt"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/scheduler"
)

// Successor is what Reconcile eventually asks for in place of an allocation.
type Successor struct {
	Ask
	simulator.Waits
	// Cause is set if no successor is asked for. Detail then describes it.
	Cause  simulator.Cause
	Detail string
	// Blocked is why a drain does not make the ask, although the successor may fit, or "".
	Blocked string
}

// Successors looks ahead to the asks that Reconcile makes if the nodes stay as they are. in.Allocs has
// only the allocations to replace: active ones on unreachable or draining nodes, and evicted ones that
// have exited. The result ignores the order in which a stateful group starts, and a rollout in progress.
func Successors(in Input) (out []Successor) {
	r := newReconciler(in)
	if r.wantsNoAllocs() {
		return nil
	}
	for a := range in.Allocs {
		g := r.groups[a.GetGroup()]
		if g == nil || g.spec == nil || a.GetCanary() || a.GetIncoming() && !a.Ran() || !r.perNode() && int(a.GetIndex()) >= r.size(g) {
			continue
		}
		s := Successor{Ask: Ask{Group: g.spec, Index: a.GetIndex(), Previous: a}}
		switch {
		case r.perNode() && a.Wanted():
			s.refuse(simulator.PerNode, "it runs once on each node")
		case r.perNode():
			s.Node = a.GetNodeId()
		case !r.nodeUp(a):
			r.afterLoss(g, &s)
		case a.Wanted() && !r.draining(a):
			continue
		case a.Wanted():
			r.afterDrain(g, &s)
		}
		if s.Cause == 0 {
			r.inherit(g, &s)
		}
		out = append(out, s)
	}
	return out
}

func (s *Successor) refuse(cause simulator.Cause, format string, args ...any) {
	s.Cause, s.Detail = cause, fmt.Sprintf(format, args...)
}

// afterLoss follows waitsForNode for a stateful group, and handleDisconnected for the others.
func (r *reconciler) afterLoss(g *group, s *Successor) {
	a, node := s.Previous, r.Node(s.Previous.GetNodeId())
	until := func(t time.Time) time.Duration { return max(0, t.Sub(r.Now)) }
	if r.Job.KeepsLocalDisks(a.GetGroup()) {
		s.refuse(simulator.LocalData, "its disks are only on %s", node.GetName())
		return
	}
	if g.spec.GetStateful() != nil {
		at, ok := r.replaceableAt(g, a)
		if s.Waits = (simulator.Waits{Asked: until(at), Due: until(at), Lost: until(at)}); !ok {
			s.refuse(simulator.NeedsFence, "it must not run twice, and nothing stops it on %s (set on_disconnect.stop_after)", node.GetName())
		}
		return
	}
	wait := r.waitFor(g, a)
	s.Waits = simulator.Waits{Asked: until(wait.lostAt), Due: until(wait.lostAt), Lost: until(wait.lostAt)}
	if wait.replace {
		if s.Asked = until(wait.turn.At); g.hasLostAfter() {
			s.Due = s.Asked
		}
	}
}

// afterDrain follows drain, and reconcilePower for a stopped VM.
func (r *reconciler) afterDrain(g *group, s *Successor) {
	switch a := s.Previous; {
	case r.toCompletion():
		s.refuse(simulator.Policy, "a drain waits for the batch job to finish")
	case a.Stopped():
		s.Replaces, s.StopsFirst, s.Moves = true, true, true
	case MigrationObstacle(r.Job, g.spec, a, r.Node(a.GetNodeId())) == nil && DriverObstacle(r.Job, a) == nil:
		s.Incoming = true
	default:
		s.Replaces, s.Moves = true, true
		if g.spec.GetDisruption() != nil && scheduler.MaxUnavailable(g.spec, scheduler.GroupCount(g.spec)) == 0 && !a.GetStandby() {
			s.Blocked = "its disruption budget allows no instance to stop"
		}
	}
}

// inherit adds what every ask inherits.
func (r *reconciler) inherit(g *group, s *Successor) {
	n := len(r.result.Asks)
	if r.ask(g, s.Ask); len(r.result.Asks) == n || r.noRequeue() && !s.Replaces {
		s.refuse(simulator.Policy, "the job has --no-requeue")
		return
	}
	s.Ask = r.result.Asks[n]
}
