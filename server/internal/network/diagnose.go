package network

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/network/northbound"
)

func (s networkService) CapturePackets(q *berthv1.CapturePacketsRequest, stream grpc.ServerStreamingServer[berthv1.FileChunk]) error {
	if d := q.GetDuration().AsDuration(); d < 0 || d > time.Hour {
		return problem.New(problem.Invalid, "duration", "the duration must be between 0 and 1h")
	}
	q = proto.CloneOf(q)
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_CapturePackets{CapturePackets: q}}
	return s.a.FollowAlloc(stream.Context(), &q.AllocId, nil, rpc.EveryTask, order, func(f *berthv1.StreamFrame) error {
		if f.GetChunk() == nil {
			return nil
		}
		return stream.Send(f.GetChunk())
	})
}

func (s networkService) TraceConnection(_ context.Context, q *berthv1.TraceConnectionRequest) (*berthv1.TraceConnectionResponse, error) {
	return northbound.Trace(s.a.Store.View(), rpc.NamespaceOf(q), q)
}
