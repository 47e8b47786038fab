package access

import (
	"bufio"
	"context"
	"io"

	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/storage/disk"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// diskManager is implemented by Allocs that manage persistent disks, as the runner does.
type diskManager interface {
	SendDisks(ctx context.Context, order *berthv1.SendDiskOrder, w io.Writer) error
	Recycle(ctx context.Context, order *berthv1.RecycleOrder) error
}

var _ diskManager = (*runner.Manager)(nil)

// serveDisks handles requests for persistent disks.
func (s *Server) serveDisks(ctx context.Context, order *berthv1.StreamOrder, out *sender) error {
	manager, ok := s.allocs.(diskManager)
	if !ok {
		manager = plainDisks{s.allocs}
	}
	if order.GetRecycle() != nil {
		return manager.Recycle(ctx, order.GetRecycle())
	}
	offset := int64(0)
	frames := bufio.NewWriterSize(writerFunc(func(b []byte) (int, error) {
		written := 0
		for part := b; len(part) > 0; part = part[min(len(part), chunkSize):] {
			c := &berthv1.FileChunk{Data: part[:min(len(part), chunkSize)], Offset: offset}
			if err := out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: c}}); err != nil {
				return written, err
			}
			written += len(c.GetData())
			offset += int64(len(c.GetData()))
		}
		return written, nil
	}), chunkSize)
	if err := manager.SendDisks(ctx, order.GetSendDisk(), frames); err != nil {
		return err
	}
	return frames.Flush()
}

// plainDisks is the diskManager for Allocs without a recycle bin.
type plainDisks struct{ allocs Allocs }

func (plainDisks) Recycle(context.Context, *berthv1.RecycleOrder) error {
	return problem.New(problem.Unsupported, "", "the agent has no recycle bin")
}

func (p plainDisks) SendDisks(ctx context.Context, order *berthv1.SendDiskOrder, w io.Writer) error {
	info, err := p.allocs.Find(order.GetAllocId())
	switch {
	case err != nil:
		return err
	case info.ID != order.GetAllocId():
		return problem.New(problem.Invalid, "alloc_id", "a disk must be requested by the full allocation id")
	case !info.Ended:
		return problem.New(problem.Conflict, "", "allocation %s has not stopped yet", info.ID)
	case info.Data == "":
		return problem.New(problem.NotFound, "", "allocation %s has no sticky disk", info.ID)
	}
	return disk.Pack(ctx, w, info.Data)
}
