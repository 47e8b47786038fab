package api

import (
	"context"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/external"
	"github.com/berthd/berth/server/internal/core/peers"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// schedulerService serves external schedulers. Claims and plans are handled on the leader (package
// external), and reads use the state.
type schedulerService struct {
	berthv1.UnimplementedSchedulerServiceServer
	a *API
}

// broker returns the leader's broker for external schedulers.
func (s schedulerService) broker() (*external.Desk, error) {
	if s.a.broker != nil {
		if d := s.a.broker(); d != nil {
			return d, nil
		}
	}
	return nil, NotLeader(nil)
}

// onBroker executes a call on the leader's broker.
func onBroker[Q, R any](s schedulerService, q Q, call func(*external.Desk, Q) (R, error)) (R, error) {
	d, err := s.broker()
	if err != nil {
		var none R
		return none, err
	}
	return call(d, q)
}

func (s schedulerService) RegisterScheduler(_ context.Context, q *berthv1.RegisterSchedulerRequest) (*berthv1.RegisterSchedulerResponse, error) {
	return onBroker(s, q, (*external.Desk).Register)
}

func (s schedulerService) DeregisterScheduler(_ context.Context, q *berthv1.DeregisterSchedulerRequest) (*berthv1.DeregisterSchedulerResponse, error) {
	return onBroker(s, q, (*external.Desk).Deregister)
}

func (s schedulerService) ListSchedulers(_ context.Context, q *berthv1.ListSchedulersRequest) (*berthv1.ListSchedulersResponse, error) {
	return onBroker(s, q, (*external.Desk).List)
}

func (s schedulerService) RenewLease(_ context.Context, q *berthv1.RenewLeaseRequest) (*berthv1.RenewLeaseResponse, error) {
	return onBroker(s, q, (*external.Desk).Renew)
}

// ClaimEvaluations is aborted when the server shuts down, like other waits.
func (s schedulerService) ClaimEvaluations(ctx context.Context, q *berthv1.ClaimEvaluationsRequest) (*berthv1.ClaimEvaluationsResponse, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(s.a.ctx, func() { cancel(peers.ShuttingDown()) })
	defer stop()
	return onBroker(s, q, func(d *external.Desk, q *berthv1.ClaimEvaluationsRequest) (*berthv1.ClaimEvaluationsResponse, error) {
		return d.Claim(ctx, q)
	})
}

func (s schedulerService) ReleaseEvaluation(ctx context.Context, q *berthv1.ReleaseEvaluationRequest) (*berthv1.ReleaseEvaluationResponse, error) {
	return onBroker(s, q, func(d *external.Desk, q *berthv1.ReleaseEvaluationRequest) (*berthv1.ReleaseEvaluationResponse, error) {
		return d.Release(ctx, q)
	})
}

func (s schedulerService) SubmitPlan(ctx context.Context, q *berthv1.SubmitPlanRequest) (*berthv1.SubmitPlanResponse, error) {
	return onBroker(s, q, func(d *external.Desk, q *berthv1.SubmitPlanRequest) (*berthv1.SubmitPlanResponse, error) {
		return d.Submit(ctx, q)
	})
}

// ReadSnapshot streams the fleet at one revision. A slow reader blocks nothing, because the view
// is immutable.
func (s schedulerService) ReadSnapshot(q *berthv1.ReadSnapshotRequest, stream grpc.ServerStreamingServer[berthv1.FleetRecord]) error {
	view := s.a.store.View()
	send := func(r *berthv1.FleetRecord) error { return stream.Send(r) }
	if err := send(&berthv1.FleetRecord{Record: &berthv1.FleetRecord_Header{Header: &berthv1.FleetHeader{Revision: view.Revision()}}}); err != nil {
		return err
	}
	end := &berthv1.FleetEnd{}
	for node := range view.Nodes("") {
		if q.GetNodePool() != "" && node.GetPool() != q.GetNodePool() {
			continue
		}
		end.Nodes++
		if err := sendNode(view, node, end, send); err != nil {
			return err
		}
	}
	return send(&berthv1.FleetRecord{Record: &berthv1.FleetRecord_End{End: end}})
}

func sendNode(view *state.View, node *berthv1.Node, end *berthv1.FleetEnd, send func(*berthv1.FleetRecord) error) error {
	held := holders(view, node)
	if err := send(&berthv1.FleetRecord{Record: &berthv1.FleetRecord_Node{Node: external.Usage(node, held)}}); err != nil {
		return err
	}
	for _, a := range held {
		end.Allocs++
		if err := send(&berthv1.FleetRecord{Record: &berthv1.FleetRecord_Alloc{Alloc: a}}); err != nil {
			return err
		}
	}
	return nil
}

// StreamChanges is the event stream of nodes and allocations, in every namespace.
func (s schedulerService) StreamChanges(q *berthv1.StreamChangesRequest, stream grpc.ServerStreamingServer[berthv1.Event]) error {
	return statusService{a: s.a}.StreamEvents(&berthv1.StreamEventsRequest{
		Index: q.GetIndex(), Topics: []string{state.TableNodes.String(), state.TableAllocs.String()}, Namespace: rpc.AnyNamespace,
	}, stream)
}
