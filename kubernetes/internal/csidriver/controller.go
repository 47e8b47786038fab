package csidriver

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	mib        = 1 << 20
	defaultMiB = 1 << 10
)

// Controller is the CSI controller service.
type Controller struct {
	csi.UnimplementedControllerServer
	API *client.Client

	editing sync.Mutex
}

// ControllerGetCapabilities lists the optional calls.
func (*Controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	resp := &csi.ControllerGetCapabilitiesResponse{}
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME, csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}}})
	}
	return resp, nil
}

// volumeName returns name, or its digest if Berth does not allow it.
func volumeName(name string) string {
	if berthv1.ValidVolumeName(name) {
		return name
	}
	return fmt.Sprintf("csi-%.20x", sha256.Sum256([]byte(name)))
}

// sizeMiB returns the smallest size in a range, or the default if the range has no minimum.
func sizeMiB(r *csi.CapacityRange) (uint64, error) {
	least, most := r.GetRequiredBytes(), r.GetLimitBytes()
	if least < 0 || most < 0 {
		return 0, status.Error(codes.InvalidArgument, "a size cannot be negative")
	}
	size := (uint64(least) + mib - 1) / mib
	if size == 0 {
		size = min(defaultMiB, uint64(cmp.Or(most, defaultMiB*mib))/mib)
	}
	if size == 0 || !fits(size, r) {
		return 0, status.Errorf(codes.OutOfRange, "no multiple of 1 MiB is between %d and %d bytes", least, most)
	}
	return size, nil
}

func fits(sizeMiB uint64, r *csi.CapacityRange) bool {
	return sizeMiB*mib >= uint64(r.GetRequiredBytes()) && (r.GetLimitBytes() == 0 || sizeMiB*mib <= uint64(r.GetLimitBytes()))
}

func volumeSpec(q *csi.CreateVolumeRequest) (spec *berthv1.VolumeSpec, err error) {
	if q.GetVolumeContentSource() != nil || len(q.GetMutableParameters()) > 0 {
		return nil, status.Error(codes.InvalidArgument, "data sources and attribute classes are not supported")
	}
	spec = &berthv1.VolumeSpec{Content: "disk", Follow: true}
	for key, value := range q.GetParameters() {
		switch key {
		case "pool":
			spec.Pool = value
		case "encrypted":
			if spec.Encrypted, err = strconv.ParseBool(value); err != nil {
				return nil, status.Errorf(codes.InvalidArgument, "the parameter encrypted is %q; use true or false", value)
			}
		default:
			return nil, status.Errorf(codes.InvalidArgument, "unknown parameter %q; use pool or encrypted", key)
		}
	}
	spec.SizeMib, err = sizeMiB(q.GetCapacityRange())
	return spec, err
}

// CreateVolume creates a disk, or returns the one that an earlier call created.
func (c *Controller) CreateVolume(ctx context.Context, q *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	spec, err := volumeSpec(q)
	if err := cmp.Or(required("name", q.GetName()), checkCapabilities(q.GetVolumeCapabilities()...), err); err != nil {
		return nil, err
	}
	name := volumeName(q.GetName())
	v, err := c.get(ctx, name)
	if problem.Is(err, problem.NotFound) {
		v, err = c.API.Volumes.CreateVolume(ctx, &berthv1.CreateVolumeRequest{Name: name, Spec: spec})
	}
	switch has := v.GetSpec(); {
	case err != nil:
		return nil, err
	case !fits(has.GetSizeMib(), q.GetCapacityRange()) || has.GetPool() != cmp.Or(spec.GetPool(), has.GetPool()) || has.GetEncrypted() != spec.GetEncrypted() || has.GetContent() != spec.GetContent():
		return nil, status.Errorf(codes.AlreadyExists, "volume %s exists with other settings", name)
	case v.GetStatus() != berthv1.Volume_ready:
		return nil, status.Errorf(codes.Aborted, "volume %s is %s: %s", name, v.GetStatus(), v.GetStatusReason())
	}
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: name, CapacityBytes: int64(v.GetSpec().GetSizeMib() * mib)}}, nil
}

func (c *Controller) get(ctx context.Context, name string) (*berthv1.Volume, error) {
	if !berthv1.ValidVolumeName(name) {
		return nil, problem.New(problem.NotFound, "", "volume %q not found", name)
	}
	return c.API.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: name, Consistent: true})
}

// DeleteVolume moves a disk to the recycle bin.
func (c *Controller) DeleteVolume(ctx context.Context, q *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId()); err != nil {
		return nil, err
	}
	v, err := c.get(ctx, q.GetVolumeId())
	switch {
	case err != nil:
	case v.GetSpec().GetContent() != "disk": // a directory has no recycle bin
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is not a disk", v.GetName())
	case len(v.GetClaims()) > 0:
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is in use by %s", v.GetName(), v.GetClaims()[0].GetAllocName())
	default:
		_, err = c.API.Volumes.DeleteVolume(ctx, &berthv1.DeleteVolumeRequest{Name: v.GetName()})
	}
	if err != nil && !problem.Is(err, problem.NotFound) {
		return nil, err
	}
	return &csi.DeleteVolumeResponse{}, nil
}

// ValidateVolumeCapabilities confirms the capabilities that every volume has.
func (c *Controller) ValidateVolumeCapabilities(ctx context.Context, q *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	unsupported := checkCapabilities(q.GetVolumeCapabilities()...)
	if err := required("volume_id", q.GetVolumeId()); err != nil || len(q.GetVolumeCapabilities()) == 0 {
		return nil, cmp.Or(err, unsupported)
	}
	if _, err := c.get(ctx, q.GetVolumeId()); err != nil {
		return nil, err
	}
	if unsupported != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(unsupported).Message()}, nil
	}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: q.GetVolumeCapabilities()}}, nil
}

// ControllerExpandVolume grows a disk. It returns when the VM has the new size.
func (c *Controller) ControllerExpandVolume(ctx context.Context, q *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	size, err := sizeMiB(q.GetCapacityRange())
	if q.GetCapacityRange() == nil {
		err = status.Error(codes.InvalidArgument, "capacity_range is required")
	}
	if err := cmp.Or(required("volume_id", q.GetVolumeId()), err); err != nil {
		return nil, err
	}
	v, err := c.get(ctx, q.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if v.GetSpec() == nil {
		return nil, status.Errorf(codes.InvalidArgument, "volume %s is not a disk", v.GetName())
	}
	spec := proto.CloneOf(v.GetSpec())
	spec.SizeMib = max(size, spec.GetSizeMib())
	if _, err := c.API.Volumes.UpdateVolume(ctx, &berthv1.UpdateVolumeRequest{Name: v.GetName(), Spec: spec, Previous: v.GetSpec()}); err != nil {
		return nil, err
	}
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: int64(spec.GetSizeMib() * mib), NodeExpansionRequired: true}, nil
}
