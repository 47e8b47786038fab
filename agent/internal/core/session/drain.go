package session

import (
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DrainsAllocs reports whether the servers have asked the agent to drain allocations.
func (c *Client) DrainsAllocs() bool { return c.drainAllocs.Load() }

// DrainAlloc takes an allocation out of the load balancers, and passes each response to onResponse.
func (c *Client) DrainAlloc(ctx context.Context, allocID string, onResponse func(*berthv1.DrainAllocResponse)) error {
	rpc, err := c.service()
	if err != nil {
		return err
	}
	stream, err := rpc.DrainAlloc(ctx, &berthv1.DrainAllocRequest{NodeId: c.cfg.Node().GetId(), AllocId: allocID})
	for err == nil {
		var resp *berthv1.DrainAllocResponse
		if resp, err = stream.Recv(); err == nil {
			onResponse(resp)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return problem.From(err)
}

func (c *Client) setRouted(list *berthv1.RoutedServices) {
	if c.cfg.Routed != nil {
		c.cfg.Routed(list)
	}
}
