package conductor

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const leaseTime, reassignTime = 15 * time.Second, 20 * time.Second

// servers models the servers' side of conductor.proto.
type servers struct {
	mu          sync.Mutex
	records     map[string]*record
	lastContact map[string]time.Time // by instance
	revision    uint64
	refusing    atomic.Bool // reports are refused, as while the quorum needs a host
}

// record is a machine's replicated state.
type record struct {
	order  *berthv1.MachineOrder
	holder string // instance
	// progress is the last that was stored. result is the report that ended the operation.
	progress  *berthv1.MachineProgress
	result    *berthv1.ReportMachineRequest
	inventory *berthv1.MachineInventory
	power     berthv1.Machine_Power
}

// change edits a machine's record, and has its order sent again.
func (s *servers) change(id string, edit func(*record)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[id] == nil {
		s.records[id] = &record{}
	}
	edit(s.records[id])
	s.touch(s.records[id])
}

func (s *servers) touch(r *record) {
	s.revision++
	r.order.Machine.OrderRevision = s.revision
}

func (s *servers) get(id string) record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *s.records[id]
}

func (s *servers) sync(ctx context.Context, q *berthv1.SyncMachinesRequest) (*berthv1.SyncMachinesResponse, error) {
	s.mu.Lock()
	if s.lastContact[q.InstanceId] = time.Now(); q.Release {
		delete(s.lastContact, q.InstanceId)
		s.mu.Unlock()
		return &berthv1.SyncMachinesResponse{}, nil
	}
	s.mu.Unlock()
	for start := time.Now(); ; {
		if response := s.changes(q); len(response.Orders)+len(response.Removed) > 0 || time.Since(start) >= leaseTime/3 {
			return response, nil
		}
		if err := delay.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

func (s *servers) changes(q *berthv1.SyncMachinesRequest) *berthv1.SyncMachinesResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	response := &berthv1.SyncMachinesResponse{Lease: durationpb.New(leaseTime)}
	for id, r := range s.records {
		if time.Since(s.lastContact[r.holder]) > reassignTime {
			r.holder = q.InstanceId
			r.order.Machine.Epoch++
			s.touch(r)
		}
		if r.holder == q.InstanceId && q.Known[id] != r.order.Machine.OrderRevision {
			o := proto.CloneOf(r.order)
			if o.Machine.Operation != nil {
				o.Machine.Operation.Progress = r.progress
			}
			response.Orders = append(response.Orders, o)
		}
	}
	for id := range q.Known {
		if r := s.records[id]; r == nil || r.holder != q.InstanceId {
			response.Removed = append(response.Removed, id)
		}
	}
	return response
}

func (s *servers) report(q *berthv1.ReportMachineRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[q.MachineId]
	if r == nil || q.Epoch != r.order.Machine.Epoch || q.OperationId != "" && q.OperationId != r.order.Machine.Operation.GetId() {
		return problem.New(problem.Conflict, "", "outdated")
	}
	if s.refusing.Load() {
		return errUnreachable
	}
	if len(q.Progress.GetState()) > 4<<10 || len(q.Progress.GetStages()) > 32 {
		return problem.New(problem.Invalid, "", "the progress is too large")
	}
	if q.Power != berthv1.Machine_unknown {
		r.power = q.Power
	}
	if q.Inventory != nil {
		r.inventory = q.Inventory
	}
	if q.Progress != nil {
		r.progress = q.Progress
	}
	if q.Result != berthv1.ReportMachineRequest_running {
		r.result, r.order.Machine.Operation, r.order.Machine.Quarantine = q, nil, q.Failure
		s.touch(r)
	}
	return nil
}

var errUnreachable = problem.New(problem.Unavailable, "", "unreachable")

// SyncMachines, ReportMachine and IssueMachineToken make a process its own client of the servers.
func (p *process) SyncMachines(ctx context.Context, q *berthv1.SyncMachinesRequest, _ ...grpc.CallOption) (*berthv1.SyncMachinesResponse, error) {
	if p.isolated() {
		return nil, errUnreachable
	}
	response, err := p.w.servers.sync(ctx, q)
	if p.isolated() {
		return nil, errUnreachable
	}
	return response, err
}

func (p *process) ReportMachine(_ context.Context, q *berthv1.ReportMachineRequest, _ ...grpc.CallOption) (*berthv1.ReportMachineResponse, error) {
	if p.w.beforeReport(q); p.isolated() {
		return nil, errUnreachable
	}
	err := p.w.servers.report(q)
	if p.w.afterReport(q); p.isolated() || p.w.loseServerReply.Swap(false) {
		return nil, errUnreachable
	}
	return &berthv1.ReportMachineResponse{}, err
}

const joinSecret = "join-secret"

func (p *process) IssueMachineToken(context.Context, *berthv1.IssueMachineTokenRequest, ...grpc.CallOption) (*berthv1.IssueMachineTokenResponse, error) {
	if p.isolated() {
		return nil, errUnreachable
	}
	return &berthv1.IssueMachineTokenResponse{Secret: joinSecret, Servers: []string{"192.0.2.1:7461"}}, nil
}
