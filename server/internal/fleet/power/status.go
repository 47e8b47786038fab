package power

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/metal"
	"github.com/berthd/berth/server/internal/security/acl"
)

var permissions = permit.Rules{
	"PoolPowerService/ListPoolPower": permit.Everywhere(acl.ClusterRead), // the reasons name the jobs of every project
	"PoolPowerService/WakeNode":      permit.InCluster(acl.NodeWrite),
}

type rpcService struct {
	berthv1.UnimplementedPoolPowerServiceServer
	s *Service
}

func (x rpcService) ListPoolPower(_ context.Context, q *berthv1.ListPoolPowerRequest) (*berthv1.ListPoolPowerResponse, error) {
	view, resp := x.s.Store.View(), &berthv1.ListPoolPowerResponse{}
	for _, pool := range managedPools(view) {
		if q.GetPool() == "" || q.GetPool() == pool {
			resp.Pools = append(resp.Pools, x.s.status(view, pool, time.Now()))
		}
	}
	if q.GetPool() != "" && len(resp.GetPools()) == 0 {
		return nil, problem.New(problem.NotFound, "pool", "node pool %.80q has no power or borrow block", q.GetPool()).WithRemedy("add one to its node_pool")
	}
	return resp, nil
}

func (s *Service) status(view *state.View, pool string, now time.Time) *berthv1.PoolPower {
	rec, latest := loadRecord(view, pool), &report{}
	if stored, ok := s.reports.Load(pool); ok {
		latest = stored.(*report)
	}
	out := &berthv1.PoolPower{Pool: pool, Energy: cmp.Or(rec.GetEnergy(), &berthv1.PoolEnergy{}), Events: rec.GetEvents(), Paused: latest.paused}
	for _, n := range hostsOf(view, pool) {
		loan, p := rec.loanOf(n), n.GetHold().GetPower()
		h := &berthv1.PoolHost{NodeId: n.GetId(), Name: n.GetName(), State: "on", Reason: latest.reasons[n.GetId()], Borrowed: loan != nil}
		if loan != nil && loan.GetPhase() != berthv1.MachineLoan_joined {
			continue
		}
		if p != nil {
			h.State, h.Reason, h.Since = p.GetPhase().String(), p.GetReason(), p.GetSince()
		} else if n.GetStatus() != berthv1.Node_ready {
			h.State, h.Reason, h.Since = n.GetStatus().String(), n.GetStatusReason(), n.GetStatusTime()
		}
		if p.GetPhase() == berthv1.HostPower_off {
			h.State, h.SavingWatts = "asleep", savedWatts(p)
			if out.Energy.SavingWatts += h.GetSavingWatts(); !rec.counted(n) {
				addSleep(out.GetEnergy(), p, now)
			}
		}
		out.Hosts = append(out.Hosts, h)
	}
	for _, loan := range rec.GetLoans() {
		if loan.GetPhase() != berthv1.MachineLoan_joined {
			out.Hosts = append(out.Hosts, &berthv1.PoolHost{
				Name: loan.GetMachineName(), State: loan.GetPhase().String(), Reason: loan.GetReason(), Since: loan.GetSince(), Borrowed: true,
			})
		}
	}
	slices.SortStableFunc(out.Hosts, func(a, b *berthv1.PoolHost) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out
}

func (x rpcService) WakeNode(ctx context.Context, q *berthv1.WakeNodeRequest) (resp *berthv1.WakeNodeResponse, err error) {
	const attempts = 5 // the controller may change the host at the same moment
	for range attempts {
		if resp, err = x.s.wakeNode(ctx, q.GetNodeId()); !problem.Is(err, problem.Conflict) {
			break
		}
	}
	return resp, err
}

// wakeNode returns a host to service regardless of the pool's limits, and forgets its failures.
func (s *Service) wakeNode(ctx context.Context, nameOrID string) (*berthv1.WakeNodeResponse, error) {
	const reason = "an operator has asked for it"
	view, now := s.Store.View(), time.Now()
	n, err := rpc.FindNode(view, nameOrID)
	if err != nil {
		return nil, err
	}
	rec, p := loadRecord(view, cmp.Or(holder(n), n.GetPool(), "default")), proto.CloneOf(n.GetHold().GetPower())
	resp := &berthv1.WakeNodeResponse{NodeId: n.GetId(), Name: n.GetName(), Unchanged: p == nil}
	asleep := p.GetPhase() == berthv1.HostPower_off || p.GetPhase() == berthv1.HostPower_failed
	switch obstacle := metal.PowerObstacle(view.Machine(p.GetMachineId())); {
	case p == nil && n.GetStatus() != berthv1.Node_ready:
		return nil, problem.New(problem.Invalid, "node_id", "node %s is %s, not asleep", n.GetName(), n.GetStatus()).WithRemedy("power on its machine with berth machine power")
	case rec.loanOf(n) != nil && p.GetPhase() != berthv1.HostPower_draining:
		return nil, problem.New(problem.Invalid, "node_id", "node %s is a borrowed machine that is being erased", n.GetName())
	case asleep && obstacle != "":
		return nil, problem.New(problem.Invalid, "node_id", "cannot wake node %s: %s", n.GetName(), obstacle).WithRemedy("see berth machine status")
	}
	failures := len(rec.GetFailures())
	rec.Failures = slices.DeleteFunc(rec.Failures, func(f *berthv1.PoolPowerFailure) bool { return f.GetId() == n.GetId() })
	if rec.endSleep(n, now, reason) || len(rec.GetFailures()) < failures {
		if err := rec.save(ctx, s.Leader()); err != nil {
			return nil, err
		}
	}
	if p == nil {
		return resp, nil
	}
	if p.Reason = reason; asleep {
		p.Phase, p.Since, p.OffTime = berthv1.HostPower_waking, timestamppb.New(now), nil
	}
	return resp, s.ops().SetPower(ctx, n, n.GetHold().GetOwner(), p, nil)
}
