package dispatch

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

// OpenInstanceVolume implements berthv1.AgentServiceServer.
func (d *Dispatcher) OpenInstanceVolume(ctx context.Context, req *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := onLeader(ctx, d, req, d.AssignInstanceVolume, berthv1.InternalServiceClient.AssignInstanceVolume)
	return resp, problem.Wire(err)
}

// AssignInstanceVolume implements berthv1.InternalServiceServer.
func (d *Dispatcher) AssignInstanceVolume(ctx context.Context, req *berthv1.OpenInstanceVolumeRequest) (*berthv1.OpenInstanceVolumeResponse, error) {
	if err := d.confirmLeader(ctx); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := d.volumes.OpenInstanceVolume(ctx, req)
	return resp, problem.Wire(err)
}

// ReportInstanceVolumes implements berthv1.AgentServiceServer.
func (d *Dispatcher) ReportInstanceVolumes(ctx context.Context, req *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := onLeader(ctx, d, req, d.AdoptInstanceVolumes, berthv1.InternalServiceClient.AdoptInstanceVolumes)
	return resp, problem.Wire(err)
}

// AdoptInstanceVolumes implements berthv1.InternalServiceServer.
func (d *Dispatcher) AdoptInstanceVolumes(ctx context.Context, req *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	if err := d.confirmLeader(ctx); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := d.volumes.AdoptInstanceVolumes(ctx, req)
	return resp, problem.Wire(err)
}

// FetchDisk implements berthv1.AgentServiceServer. After NotFound, the caller starts with empty disks.
func (d *Dispatcher) FetchDisk(req *berthv1.FetchDiskRequest, to grpc.ServerStreamingServer[berthv1.FileChunk]) error {
	if err := checkNode(to.Context(), req.GetNodeId()); err != nil {
		return problem.Wire(err)
	}
	view := d.cfg.Store.View()
	if a := view.Alloc(req.GetAllocId()); a.GetNodeId() == req.GetNodeId() && a != nil && req.GetDiskId() == "" {
		if source := lineage.Locate(view, a, time.Now()); source.Volume == nil && source.Err == nil {
			return problem.Wire(problem.New(problem.NotFound, "", "%s", cmp.Or(source.EmptyReason, "no earlier allocation had disks")))
		}
	}
	return problem.Wire(problem.New(problem.Unavailable, "", "the agent is too old to get disks from another node").
		WithRemedy("upgrade the agent, which restarts no workload"))
}
