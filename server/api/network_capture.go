package api

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (s networkService) CapturePackets(q *berthv1.CapturePacketsRequest, stream grpc.ServerStreamingServer[berthv1.FileChunk]) error {
	if d := q.GetDuration().AsDuration(); d < 0 || d > time.Hour {
		return problem.New(problem.Invalid, "duration", "the duration must be between 0 and 1h")
	}
	q = proto.CloneOf(q)
	order := &berthv1.StreamOrder{Order: &berthv1.StreamOrder_CapturePackets{CapturePackets: q}}
	return allocService{a: s.a}.follow(stream.Context(), &q.AllocId, nil, everyTask, order, func(f *berthv1.StreamFrame) error {
		if f.GetChunk() == nil {
			return nil
		}
		return stream.Send(f.GetChunk())
	})
}
