package dispatch

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OpenPool implements berthv1.AgentServiceServer.
func (d *Dispatcher) OpenPool(ctx context.Context, req *berthv1.OpenPoolRequest) (*berthv1.PoolAccess, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := d.volumes.OpenPool(req)
	return resp, problem.Wire(err)
}

// OpenVolume implements berthv1.AgentServiceServer.
func (d *Dispatcher) OpenVolume(ctx context.Context, req *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := onLeader(ctx, d, req, d.AddVolumeWriter, berthv1.InternalServiceClient.AddVolumeWriter)
	return resp, problem.Wire(err)
}

// CloseVolume implements berthv1.AgentServiceServer.
func (d *Dispatcher) CloseVolume(ctx context.Context, req *berthv1.OpenVolumeRequest) (*berthv1.CloseVolumeResponse, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := onLeader(ctx, d, req, d.RemoveVolumeWriter, berthv1.InternalServiceClient.RemoveVolumeWriter)
	return resp, problem.Wire(err)
}

// AddVolumeWriter implements berthv1.InternalServiceServer.
func (d *Dispatcher) AddVolumeWriter(ctx context.Context, req *berthv1.OpenVolumeRequest) (*berthv1.VolumeAccess, error) {
	if err := d.confirmLeader(ctx); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := d.volumes.OpenVolume(ctx, req)
	return resp, problem.Wire(err)
}

// RemoveVolumeWriter implements berthv1.InternalServiceServer.
func (d *Dispatcher) RemoveVolumeWriter(ctx context.Context, req *berthv1.OpenVolumeRequest) (*berthv1.CloseVolumeResponse, error) {
	err := d.confirmLeader(ctx)
	if err == nil {
		err = d.volumes.CloseVolume(ctx, req)
	}
	return &berthv1.CloseVolumeResponse{}, problem.Wire(err)
}

// confirmLeader returns an error unless this server's state is current. A deposed leader would not
// know that a writer has been fenced.
func (d *Dispatcher) confirmLeader(ctx context.Context) error {
	if b, ok := d.cfg.Cluster.(barrier); !d.cfg.Cluster.IsLeader() || ok && b.Barrier(ctx) != nil {
		return problem.New(problem.Unavailable, "", "this server is not the leader")
	}
	return nil
}
