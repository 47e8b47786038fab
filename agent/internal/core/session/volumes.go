package session

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// awaitService is like service, but waits for the first session. A starting agent opens its pools and
// volumes before it has one.
func (c *Client) awaitService(ctx context.Context) (berthv1.AgentServiceClient, error) {
	select {
	case <-c.established:
	case <-ctx.Done():
	}
	return c.service()
}

// OpenPool returns the settings and credentials of a storage pool.
func (c *Client) OpenPool(ctx context.Context, q *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	rpc, err := c.awaitService(ctx)
	if err != nil {
		return nil, err
	}
	access, err := rpc.OpenPool(ctx, q)
	if err != nil {
		return nil, problem.From(err)
	}
	return access, nil
}

// OpenVolume records the node as a writer of a volume, and returns access to it.
func (c *Client) OpenVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	rpc, err := c.awaitService(ctx)
	if err != nil {
		return nil, err
	}
	access, err := rpc.OpenVolume(ctx, q)
	if err != nil {
		return nil, problem.From(err)
	}
	return access, nil
}

// CloseVolume reports that an allocation can no longer write to a volume.
func (c *Client) CloseVolume(ctx context.Context, q *berthv1.OpenVolumeRequest) error {
	rpc, err := c.service()
	if err != nil {
		return err
	}
	if _, err := rpc.CloseVolume(ctx, q); err != nil {
		return problem.From(err)
	}
	return nil
}
