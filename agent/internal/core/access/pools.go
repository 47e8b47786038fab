package access

import (
	"context"
	"io"

	"github.com/berthd/berth/agent/internal/storage/manager"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WithPools enables the orders for volumes in pools and returns s.
func (s *Server) WithPools(pools *manager.Manager) *Server {
	s.pools = pools
	return s
}

func (s *Server) servePool(ctx context.Context, order *berthv1.VolumeOrder, out *sender, in <-chan *berthv1.StreamFrame) error {
	if s.pools == nil {
		return problem.New(problem.Unsupported, "", "this agent does not support storage pools")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result, err := s.pools.Serve(ctx, order, &chunkStream{ctx, out, in})
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Volume{Volume: result}})
}

// chunkStream is a manager.Stream. An abandoned order may still use it, so it fails once ctx is cancelled.
type chunkStream struct {
	ctx context.Context
	out *sender
	in  <-chan *berthv1.StreamFrame
}

func (c *chunkStream) Send(chunk *berthv1.FileChunk) error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if err := c.ctx.Err(); err != nil {
		return err
	}
	return c.out.stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: chunk}})
}

func (c *chunkStream) Recv() (*berthv1.FileChunk, error) {
	select {
	case f := <-c.in:
		if chunk := f.GetChunk(); chunk != nil {
			return chunk, nil
		}
		return nil, io.EOF
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}
