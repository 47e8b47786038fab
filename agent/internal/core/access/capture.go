package access

import (
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/network/capture"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxCaptures limits the concurrent packet captures of one allocation.
	maxCaptures = 4
	// maxCaptureTime ends a capture that sets no shorter duration.
	maxCaptureTime = time.Hour
)

// Networks finds the host device of an allocation's port on a tenant network, or on its first one.
type Networks interface {
	Device(allocID, network string) (string, error)
}

// WithNetworks makes s serve packet captures, and also tunnels to VMs if n is a GuestDialer. It returns s.
func (s *Server) WithNetworks(n Networks) *Server {
	s.networks, s.captures = n, map[string]int{}
	return s
}

func (s *Server) capturePackets(ctx context.Context, q *berthv1.CapturePacketsRequest, out *sender) error {
	if s.networks == nil {
		return problem.New(problem.Unsupported, "", "this agent does not capture packets")
	}
	device, err := s.networks.Device(q.GetAllocId(), q.GetNetwork())
	if err != nil {
		return err
	}
	defer s.countCaptures(q.GetAllocId(), -1)
	if s.countCaptures(q.GetAllocId(), 1) > maxCaptures {
		return problem.New(problem.Conflict, "alloc_id", "the allocation already has %d packet captures", maxCaptures).WithRemedy("stop one of them")
	}
	limit := maxCaptureTime
	if d := q.GetDuration().AsDuration(); d > 0 {
		limit = min(d, limit)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return capture.Run(ctx, device, q.GetCount(), q.GetSnapLength(), &packetWriter{out: out})
}

func (s *Server) countCaptures(allocID string, change int) int {
	s.capturesMu.Lock()
	defer s.capturesMu.Unlock()
	if s.captures[allocID] += change; s.captures[allocID] == 0 {
		delete(s.captures, allocID)
	}
	return s.captures[allocID]
}

// packetWriter sends each write as a chunk.
type packetWriter struct {
	out    *sender
	offset int64
}

func (w *packetWriter) Write(data []byte) (int, error) {
	if err := w.out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: &berthv1.FileChunk{Data: data, Offset: w.offset}}}); err != nil {
		return 0, err
	}
	w.offset += int64(len(data))
	return len(data), nil
}
