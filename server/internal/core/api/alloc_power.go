package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/vmname"
)

const (
	maxPowerTimeout = 24 * time.Hour
	// successorTimeout bounds the wait for the successor of a stopped VM that is being moved.
	successorTimeout = 2 * time.Minute
	successorPoll    = 100 * time.Millisecond
)

// PowerAlloc stores a VM's desired power state. The agent and the plan loop act on it.
func (s allocService) PowerAlloc(ctx context.Context, q *berthv1.PowerAllocRequest) (*berthv1.Alloc, error) {
	return s.power(ctx, q, false)
}

// power implements PowerAlloc. repeats is set for a controller, which asks again after a refusal.
func (s allocService) power(ctx context.Context, q *berthv1.PowerAllocRequest, repeats bool) (*berthv1.Alloc, error) {
	view := s.a.store.View()
	a, err := rpc.Allocs.Find(view, q.GetAllocId())
	if err != nil {
		return nil, err
	}
	name := vmname.Of(view.Job(a.GetNamespace(), a.GetJob()), a)
	if err := powerObstacle(view, a); err != nil {
		return nil, err
	}
	power, err := nextPower(name, a, q)
	if err != nil {
		return nil, err
	}
	if power == nil {
		return a, nil
	}
	if q.GetAction() == berthv1.PowerStart {
		warning, err := s.a.features.Fleet.Margin.AdmitStart(ctx, a, repeats)
		if err != nil {
			return nil, err
		}
		if warning != "" {
			rpc.SetHeader(ctx, HeaderWarning, warning)
		}
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{{AllocId: a.GetId(), Power: power}}}}
	})
	if err != nil {
		return nil, err
	}
	after := s.a.store.View().Alloc(a.GetId())
	if !proto.Equal(after.GetPower(), power) {
		return nil, problem.New(problem.Conflict, "alloc_id", "the power state of %s was changed concurrently", name).WithRemedy("check its status, and try again")
	}
	return after, nil
}

// powerObstacle returns why an allocation's power state cannot change, or nil.
func powerObstacle(view *state.View, a *berthv1.Alloc) error {
	job := view.Job(a.GetNamespace(), a.GetJob())
	g := job.GroupNamed(a.GetGroup())
	refuse := func(kind problem.Kind, reason string) *problem.Error {
		return problem.New(kind, "alloc_id", "cannot change the power state of %s: %s", vmname.Of(job, a), reason)
	}
	switch {
	case g == nil || job.GetStopped():
		return refuse(problem.Conflict, "its job is stopped, or no longer has the group")
	case job.PowerObstacle(g) != "":
		return refuse(problem.Unsupported, job.PowerObstacle(g))
	case a.GetNextAlloc() != "":
		return refuse(problem.Conflict, "the allocation was replaced").WithRemedy("use its successor, %s", a.GetNextAlloc())
	case a.GetCanary() || a.GetStandby():
		return refuse(problem.Conflict, "it is a canary or on standby")
	}
	for other := range view.AllocsByJob(a.GetNamespace(), a.GetJob()) {
		if other.Awaits() && (other.GetPreviousAlloc() == a.GetId() || other.GetId() == a.GetId()) {
			return vmname.Migrating(job, other)
		}
	}
	if node := view.Node(a.GetNodeId()); node != nil && !a.Dormant() {
		if why := scheduler.StopRefuses(node, g); why != "" {
			return refuse(problem.Unsupported, "on node "+node.GetName()+", "+why).WithRemedy("upgrade that node's agent, or migrate the VM")
		}
	}
	return nil
}

// nextPower returns the power state after a request, or nil if the request changes nothing.
func nextPower(name string, a *berthv1.Alloc, q *berthv1.PowerAllocRequest) (*berthv1.Power, error) {
	next := &berthv1.Power{Sequence: a.GetPower().GetSequence() + 1, Timeout: q.GetTimeout()}
	switch timeout := q.GetTimeout().AsDuration(); {
	case timeout < 0 || timeout > maxPowerTimeout:
		return nil, problem.New(problem.Invalid, "timeout", "must be between 0 and %s, got %s", maxPowerTimeout, timeout)
	case q.GetForce() && q.GetTimeout() != nil:
		return nil, problem.New(problem.Invalid, "timeout", "force cuts the power immediately, so it takes no timeout")
	case q.GetForce():
		next.Timeout = durationpb.New(0)
	}
	switch q.GetAction() {
	case berthv1.PowerStop:
		if next.Off = true; a.Halted() || a.PoweredOff() && proto.Equal(next.GetTimeout(), a.GetPower().GetTimeout()) {
			return nil, nil
		}
	case berthv1.PowerStart:
		if next.GetTimeout() != nil {
			return nil, problem.New(problem.Invalid, "action", "a start takes neither force nor a timeout")
		}
		if !a.PoweredOff() {
			return nil, nil
		}
	case berthv1.PowerReboot:
		if a.Dormant() || !a.Wanted() || a.Terminal() {
			return nil, problem.New(problem.Conflict, "action", "cannot reboot %s: the VM is not running", name).WithRemedy("start it")
		}
		next.RebootSequence = next.GetSequence()
	default:
		return nil, problem.New(problem.Invalid, "action", "unknown action %q", q.GetAction()).WithRemedy("use stop, start or reboot")
	}
	return next, nil
}

// awaitSuccessor returns the allocation that replaces a stopped VM's.
func (s allocService) awaitSuccessor(ctx context.Context, a *berthv1.Alloc) (*berthv1.MigrateAllocResponse, error) {
	for deadline := time.Now().Add(successorTimeout); time.Now().Before(deadline); {
		for next := range s.a.store.View().AllocsByJob(a.GetNamespace(), a.GetJob()) {
			if next.GetGroup() == a.GetGroup() && next.GetIndex() == a.GetIndex() && next.GetCreateRevision() > a.GetModifyRevision() {
				return &berthv1.MigrateAllocResponse{AllocId: next.GetId(), NodeId: next.GetNodeId(), NodeName: next.GetNodeName()}, nil
			}
		}
		if err := delay.Sleep(ctx, successorPoll); err != nil {
			return nil, err
		}
	}
	name := vmname.Of(s.a.store.View().Job(a.GetNamespace(), a.GetJob()), a)
	return nil, problem.New(problem.Timeout, "alloc_id", "%s has not been placed on its new node yet; the move continues", name).WithRemedy("check its status")
}
