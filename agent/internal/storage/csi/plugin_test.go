package csi

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// filePlugin is a CSI plugin that stores volumes in files. It fails the test if a call violates the
// specification's order of states: created, attached to the node, staged, published.
type filePlugin struct {
	spec.UnimplementedIdentityServer
	spec.UnimplementedControllerServer
	spec.UnimplementedNodeServer
	t   *testing.T
	dir string
	// hang is the ID of a volume whose calls never return.
	hang string

	mu     sync.Mutex
	states map[string]int
}

const (
	created = iota
	attached
	staged
	published
)

// startPlugin serves a plugin for the job default/csi under root.
func startPlugin(t *testing.T, root, hang string) *filePlugin {
	p := &filePlugin{t: t, dir: t.TempDir(), hang: hang, states: map[string]int{}}
	must(t, os.MkdirAll(root+"/default/csi", 0o700))
	listener, err := net.Listen("unix", root+"/default/csi/"+socketFile)
	must(t, err)
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, q any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if q, ok := q.(interface{ GetVolumeId() string }); ok && q.GetVolumeId() == p.hang {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		return handle(ctx, q)
	}))
	spec.RegisterIdentityServer(server, p)
	spec.RegisterControllerServer(server, p)
	spec.RegisterNodeServer(server, p)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return p
}

func (p *filePlugin) path(id string) string { return filepath.Join(p.dir, id) }

func (p *filePlugin) find(id string) error {
	if _, err := os.Stat(p.path(id)); err != nil || id == "" {
		return status.Error(codes.NotFound, id)
	}
	return nil
}

// step moves a volume up or down to a state, which must be at most one step away.
func (p *filePlugin) step(id string, to int, up bool) error {
	if from := p.states[id]; up && from < to-1 || !up && from > to+1 {
		p.t.Errorf("volume %s went from state %d to %d", id, from, to)
	} else if up == (from < to) {
		p.states[id] = to
	}
	return p.find(id)
}

func (*filePlugin) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{}, nil
}

func (*filePlugin) ControllerGetCapabilities(context.Context, *spec.ControllerGetCapabilitiesRequest) (*spec.ControllerGetCapabilitiesResponse, error) {
	r := &spec.ControllerGetCapabilitiesResponse{}
	for _, name := range strings.Fields("CREATE_DELETE_VOLUME PUBLISH_UNPUBLISH_VOLUME CREATE_DELETE_SNAPSHOT LIST_SNAPSHOTS CLONE_VOLUME EXPAND_VOLUME") {
		rpc := &spec.ControllerServiceCapability_RPC{Type: spec.ControllerServiceCapability_RPC_Type(spec.ControllerServiceCapability_RPC_Type_value[name])}
		r.Capabilities = append(r.Capabilities, &spec.ControllerServiceCapability{Type: &spec.ControllerServiceCapability_Rpc{Rpc: rpc}})
	}
	return r, nil
}

func (*filePlugin) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	rpc := &spec.NodeServiceCapability_RPC{Type: spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	return &spec.NodeGetCapabilitiesResponse{Capabilities: []*spec.NodeServiceCapability{{Type: &spec.NodeServiceCapability_Rpc{Rpc: rpc}}}}, nil
}

func (*filePlugin) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: "node"}, nil
}

// grow rounds the size up, as real storage does.
func (p *filePlugin) grow(id string, bytes int64) error {
	info, err := os.Stat(p.path(id))
	if err != nil {
		return status.Error(codes.NotFound, id)
	}
	return os.Truncate(p.path(id), max(info.Size(), bytes+3<<20))
}

func (p *filePlugin) copy(from, to string) error {
	if p.find(to) == nil {
		return nil
	}
	if err := p.find(from); err != nil {
		return err
	}
	return exec.Command("cp", "--sparse=always", p.path(from), p.path(to)).Run()
}

func (p *filePlugin) CreateVolume(_ context.Context, q *spec.CreateVolumeRequest) (_ *spec.CreateVolumeResponse, err error) {
	id, source := "id-"+q.GetName(), q.GetVolumeContentSource()
	if source != nil {
		err = p.copy(source.GetSnapshot().GetSnapshotId()+source.GetVolume().GetVolumeId(), id)
	} else if p.find(id) != nil {
		err = os.WriteFile(p.path(id), nil, 0o600)
	}
	if err == nil {
		err = p.grow(id, q.GetCapacityRange().GetRequiredBytes())
	}
	return &spec.CreateVolumeResponse{Volume: &spec.Volume{VolumeId: id, VolumeContext: map[string]string{"file": p.path(id)}}}, err
}

func (p *filePlugin) DeleteVolume(_ context.Context, q *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if p.states[q.GetVolumeId()] != created {
		return nil, status.Error(codes.FailedPrecondition, "in use")
	}
	return &spec.DeleteVolumeResponse{}, os.RemoveAll(p.path(q.GetVolumeId()))
}

func (p *filePlugin) ValidateVolumeCapabilities(_ context.Context, q *spec.ValidateVolumeCapabilitiesRequest) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	return &spec.ValidateVolumeCapabilitiesResponse{}, p.find(q.GetVolumeId())
}

func (p *filePlugin) ControllerExpandVolume(_ context.Context, q *spec.ControllerExpandVolumeRequest) (*spec.ControllerExpandVolumeResponse, error) {
	return &spec.ControllerExpandVolumeResponse{}, p.grow(q.GetVolumeId(), q.GetCapacityRange().GetRequiredBytes())
}

func (p *filePlugin) CreateSnapshot(_ context.Context, q *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	id := q.GetSourceVolumeId() + "@" + q.GetName()
	return &spec.CreateSnapshotResponse{Snapshot: &spec.Snapshot{SnapshotId: id, ReadyToUse: true}}, p.copy(q.GetSourceVolumeId(), id)
}

func (p *filePlugin) DeleteSnapshot(_ context.Context, q *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	return &spec.DeleteSnapshotResponse{}, os.RemoveAll(p.path(q.GetSnapshotId()))
}

func (p *filePlugin) ListSnapshots(_ context.Context, q *spec.ListSnapshotsRequest) (*spec.ListSnapshotsResponse, error) {
	r := &spec.ListSnapshotsResponse{}
	paths, err := filepath.Glob(p.path(q.GetSourceVolumeId() + "@*"))
	for _, path := range paths {
		r.Entries = append(r.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: &spec.Snapshot{SnapshotId: filepath.Base(path), SourceVolumeId: q.GetSourceVolumeId()}})
	}
	return r, err
}

func (p *filePlugin) ControllerPublishVolume(_ context.Context, q *spec.ControllerPublishVolumeRequest) (*spec.ControllerPublishVolumeResponse, error) {
	return &spec.ControllerPublishVolumeResponse{PublishContext: map[string]string{"node": q.GetNodeId()}}, p.step(q.GetVolumeId(), attached, true)
}

func (p *filePlugin) ControllerUnpublishVolume(_ context.Context, q *spec.ControllerUnpublishVolumeRequest) (*spec.ControllerUnpublishVolumeResponse, error) {
	return &spec.ControllerUnpublishVolumeResponse{}, p.step(q.GetVolumeId(), created, false)
}

func (p *filePlugin) NodeStageVolume(_ context.Context, q *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	if _, err := os.Stat(q.GetStagingTargetPath()); err != nil || q.GetPublishContext()["node"] != "node" {
		p.t.Errorf("NodeStageVolume(%v): %v", q, err)
	}
	return &spec.NodeStageVolumeResponse{}, p.step(q.GetVolumeId(), staged, true)
}

func (p *filePlugin) NodeUnstageVolume(_ context.Context, q *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	return &spec.NodeUnstageVolumeResponse{}, p.step(q.GetVolumeId(), attached, false)
}

func (p *filePlugin) NodePublishVolume(_ context.Context, q *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	if err := os.Symlink(q.GetVolumeContext()["file"], q.GetTargetPath()); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	return &spec.NodePublishVolumeResponse{}, p.step(q.GetVolumeId(), published, true)
}

func (p *filePlugin) NodeUnpublishVolume(_ context.Context, q *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	_ = os.Remove(q.GetTargetPath())
	return &spec.NodeUnpublishVolumeResponse{}, p.step(q.GetVolumeId(), staged, false)
}
