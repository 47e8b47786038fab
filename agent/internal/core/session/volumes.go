package session

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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

// OpenInstanceVolume returns the volume of an allocation's instance, once it is on this node.
func (c *Client) OpenInstanceVolume(ctx context.Context, q *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	rpc, err := c.awaitService(ctx)
	if err != nil {
		return nil, err
	}
	q.NodeId = c.cfg.Node().GetId()
	resp, err := rpc.OpenInstanceVolume(ctx, q)
	if status.Code(err) == codes.Unimplemented {
		return nil, problem.New(problem.Unavailable, "", "an upgraded agent starts an instance with disks only for upgraded servers").WithRemedy("upgrade all servers")
	} else if err != nil {
		return nil, problem.From(err)
	}
	return resp, nil
}

// ReportInstanceVolumes has the servers record the instances' volumes on this node that they do not know.
func (c *Client) ReportInstanceVolumes(ctx context.Context, q *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	rpc, err := c.service()
	if err != nil {
		return nil, err
	}
	q.NodeId = c.cfg.Node().GetId()
	return rpc.ReportInstanceVolumes(ctx, q)
}
