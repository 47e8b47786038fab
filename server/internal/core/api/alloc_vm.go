package api

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/storage"
)

// VM operations. A request is refused here if the node reports that the task's driver lacks the
// capability.

func (s allocService) ControlAlloc(ctx context.Context, q *berthv1.ControlAllocRequest) (*berthv1.ControlAllocResponse, error) {
	if !slices.Contains(berthv1.ControlActions(), q.GetAction()) {
		return nil, problem.New(problem.Invalid, "action", "unknown action %q", q.GetAction()).WithRemedy("use %s", rpc.OrList(berthv1.ControlActions()))
	}
	q = proto.CloneOf(q)
	_, err := s.a.backend.RequestAlloc(ctx, &q.AllocId, &q.Task, rpc.OneTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Control{Control: q}})
	return &berthv1.ControlAllocResponse{}, err
}

func (s allocService) ScreenshotAlloc(ctx context.Context, q *berthv1.ScreenshotAllocRequest) (*berthv1.ScreenshotAllocResponse, error) {
	q = proto.CloneOf(q)
	frame, err := s.a.backend.RequestAlloc(ctx, &q.AllocId, &q.Task, rpc.OneTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Screenshot{Screenshot: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetScreenshot())
}

func (s allocService) SnapshotAlloc(ctx context.Context, q *berthv1.SnapshotAllocRequest) (*berthv1.AllocSnapshot, error) {
	if err := rpc.CheckSnapshotName(q.GetName()); err != nil {
		return nil, err
	}
	if len(q.GetDescription()) > maxDescription {
		return nil, problem.New(problem.Invalid, "description", "the description is longer than %d bytes", maxDescription)
	}
	return s.a.features.Storage.SnapshotVM(ctx, q)
}

func (s allocService) ListAllocSnapshots(ctx context.Context, q *berthv1.ListAllocSnapshotsRequest) (*berthv1.ListAllocSnapshotsResponse, error) {
	return s.a.features.Storage.VMSnapshots(ctx, q)
}

func (s allocService) RevertAlloc(ctx context.Context, q *berthv1.RevertAllocRequest) (*berthv1.RevertAllocResponse, error) {
	if err := rpc.CheckSnapshotName(q.GetName()); err != nil {
		return nil, err
	}
	// RevertVM reports an unknown allocation.
	if err := storage.CheckUnprotectedDisks(s.a.store.View(), q.GetAllocId(), "revert"); problem.Is(err, problem.Denied) {
		return nil, err
	}
	return s.a.features.Storage.RevertVM(ctx, q)
}

func (s allocService) DeleteAllocSnapshot(ctx context.Context, q *berthv1.DeleteAllocSnapshotRequest) (*berthv1.DeleteAllocSnapshotResponse, error) {
	if err := rpc.CheckSnapshotName(q.GetName()); err != nil {
		return nil, err
	}
	return &berthv1.DeleteAllocSnapshotResponse{}, s.a.features.Storage.DeleteVMSnapshot(ctx, q)
}

// maxDescription limits a snapshot's description, in bytes.
const maxDescription = 1 << 10

// attachChannels are the channels that Attach accepts.
var attachChannels = []string{"console", "vnc"}

func (s allocService) Attach(stream grpc.BidiStreamingServer[berthv1.AttachFrame, berthv1.AttachFrame]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	start := proto.CloneOf(first.GetStart())
	if start == nil {
		return problem.New(problem.Invalid, "start", "the first frame must be start")
	}
	if !slices.Contains(attachChannels, start.GetChannel()) {
		return problem.New(problem.Invalid, "start.channel", "unknown channel %q", start.GetChannel()).WithRemedy("use %s", rpc.OrList(attachChannels))
	}
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Attach{Attach: start}}
	agent, err := s.a.backend.OpenAlloc(stream.Context(), &start.AllocId, &start.Task, rpc.OneTask, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	rpc.ForwardToAgent(s.a.backend, stream.Recv, agent, func(f *berthv1.AttachFrame) *berthv1.StreamFrame {
		return &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Attach{Attach: f}}
	})
	return rpc.Drain(stream.Context(), agent, func(f *berthv1.StreamFrame) error {
		if f.GetAttach() == nil {
			return nil
		}
		return stream.Send(f.GetAttach())
	})
}
