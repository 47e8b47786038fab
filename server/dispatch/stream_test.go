package dispatch

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type lostAgent struct {
	grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame]
}

func (lostAgent) Recv() (*berthv1.StreamFrame, error) {
	return nil, status.Error(codes.Canceled, "context canceled")
}

func TestLostAgentIsNoCancellation(t *testing.T) {
	s := &agentStream{BidiStreamingServer: lostAgent{}, closed: make(chan struct{})}
	if _, err := s.Recv(); !problem.Is(err, problem.Unavailable) {
		t.Errorf("an open stream: %v", err)
	}
	_ = s.Close()
	if _, err := s.Recv(); problem.From(err).Kind != problem.Canceled {
		t.Errorf("a closed stream: %v", err)
	}
}
