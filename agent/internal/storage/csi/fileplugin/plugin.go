// Package fileplugin is a CSI plugin for tests that stores volumes in files. Like the plugins of real
// storage, it publishes a volume by bind-mounting a block device. Package csi's tests run it in their
// process, and the end-to-end tests run its command as a job.
package fileplugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/agent/internal/storage/window"
)

// Config configures the plugin.
type Config struct {
	// Dir holds the volumes and their states.
	Dir string
	// Hang is the ID of a volume whose calls never return.
	Hang string
	// Violation reports a call that violates the specification, such as its order of states.
	Violation func(format string, args ...any)
}

type filePlugin struct {
	spec.UnimplementedIdentityServer
	spec.UnimplementedControllerServer
	spec.UnimplementedNodeServer
	Config
}

// The states of a volume, in their order.
const (
	created = iota
	attached
	staged
	published
)

// NewServer returns a server with the plugin's identity, controller and node services.
func NewServer(cfg Config) *grpc.Server {
	p, mu := &filePlugin{Config: cfg}, new(sync.Mutex)
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, q any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if q, ok := q.(interface{ GetVolumeId() string }); ok && q.GetVolumeId() == p.Hang {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		mu.Lock()
		defer mu.Unlock()
		return handle(ctx, q)
	}))
	spec.RegisterIdentityServer(server, p)
	spec.RegisterControllerServer(server, p)
	spec.RegisterNodeServer(server, p)
	return server
}

func (p *filePlugin) path(id string) string { return filepath.Join(p.Dir, id) }

func (p *filePlugin) find(id string) error {
	if _, err := os.Stat(p.path(id)); err != nil || id == "" {
		return status.Error(codes.NotFound, id)
	}
	return nil
}

func (p *filePlugin) state(id string) int {
	text, _ := os.ReadFile(p.path(id + ".state")) // missing in the state created
	state, _ := strconv.Atoi(string(text))
	return state
}

// step moves a volume up or down to a state, which must be at most one step away.
func (p *filePlugin) step(id string, to int, up bool) error {
	switch from := p.state(id); {
	case p.find(id) != nil:
	case up && from < to-1 || !up && from > to+1:
		p.Violation("volume %s went from state %d to %d", id, from, to)
	case up == (from < to):
		return os.WriteFile(p.path(id+".state"), []byte(strconv.Itoa(to)), 0o600)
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
	bytes = max(info.Size(), bytes+3<<20)
	return errors.Join(os.Truncate(p.path(id), bytes), window.Grow(window.Prefix(p.Dir, id), bytes))
}

func (p *filePlugin) copy(from, to string) error {
	if p.find(to) == nil {
		return nil
	}
	if err := p.find(from); err != nil {
		return err
	}
	source, err := os.Open(p.path(from))
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.Create(p.path(to))
	if err == nil {
		_, err = io.Copy(target, source)
	}
	return errors.Join(err, target.Close())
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
	if p.state(q.GetVolumeId()) != created {
		return nil, status.Error(codes.FailedPrecondition, "in use")
	}
	return &spec.DeleteVolumeResponse{}, errors.Join(os.RemoveAll(p.path(q.GetVolumeId())), os.RemoveAll(p.path(q.GetVolumeId()+".state")))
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
		p.Violation("NodeStageVolume(%v): %v", q, err)
	}
	return &spec.NodeStageVolumeResponse{}, p.step(q.GetVolumeId(), staged, true)
}

func (p *filePlugin) NodeUnstageVolume(_ context.Context, q *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	return &spec.NodeUnstageVolumeResponse{}, p.step(q.GetVolumeId(), attached, false)
}

func (p *filePlugin) NodePublishVolume(_ context.Context, q *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	file, target := q.GetVolumeContext()["file"], q.GetTargetPath()
	if info, err := os.Stat(target); err != nil || info.Mode().IsRegular() {
		if err := p.bindDevice(q.GetVolumeId(), file, target); err != nil {
			return nil, fmt.Errorf("publishing %s: %w", file, err)
		}
	}
	return &spec.NodePublishVolumeResponse{}, p.step(q.GetVolumeId(), published, true)
}

func (p *filePlugin) bindDevice(id, file, target string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	device, err := window.Window{Name: window.Prefix(p.Dir, id), Device: file, Bytes: info.Size()}.Open()
	if err == nil {
		err = os.WriteFile(target, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.Mount(device, target, "", unix.MS_BIND, "")
}

func (p *filePlugin) NodeUnpublishVolume(_ context.Context, q *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := unix.Unmount(q.GetTargetPath(), 0); errors.Is(err, unix.EBUSY) { // the other errors mean that it is not mounted
		return nil, err
	}
	if err := errors.Join(os.RemoveAll(q.GetTargetPath()), window.Close(window.Prefix(p.Dir, q.GetVolumeId()))); err != nil {
		return nil, err
	}
	return &spec.NodeUnpublishVolumeResponse{}, p.step(q.GetVolumeId(), staged, false)
}
