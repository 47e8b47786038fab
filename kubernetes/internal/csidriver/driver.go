// Package csidriver is a CSI plugin whose volumes are Berth's disks, and whose nodes are VMs.
// A volume's ID is its name in the project, and a node's ID is the name of its VM.
package csidriver

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Name is the driver's name in Kubernetes.
const Name = "csi.berth.local"

// Identity is the CSI identity service.
type Identity struct {
	csi.UnimplementedIdentityServer
}

// GetPluginInfo returns the driver's name.
func (Identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: Name, VendorVersion: "1"}, nil
}

// GetPluginCapabilities reports a controller service, and that volumes grow while they are in use.
func (Identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{Capabilities: []*csi.PluginCapability{
		{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: csi.PluginCapability_Service_CONTROLLER_SERVICE}}},
		{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}},
	}}, nil
}

// Probe succeeds.
func (Identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

// Serial returns the name of a volume's disk in a VM, which the guest reads as its serial number.
func Serial(volume string) string { return fmt.Sprintf("csi-%.8x", sha256.Sum256([]byte(volume))) }

// required takes pairs of a field's name and value, and refuses the first that is empty.
func required(fields ...string) error {
	for i := 0; i < len(fields); i += 2 {
		if fields[i+1] == "" {
			return status.Errorf(codes.InvalidArgument, "%s is required", fields[i])
		}
	}
	return nil
}

func checkCapabilities(capabilities ...*csi.VolumeCapability) error {
	if len(capabilities) == 0 {
		return status.Error(codes.InvalidArgument, "a volume capability is required")
	}
	for _, c := range capabilities {
		if c.GetAccessType() == nil {
			return status.Error(codes.InvalidArgument, "a volume capability with an access type is required")
		}
		switch c.GetAccessMode().GetMode() {
		case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY:
		default:
			return status.Error(codes.InvalidArgument, "a volume attaches to one node at a time; use the access mode ReadWriteOnce or ReadWriteOncePod")
		}
		switch fs := c.GetMount().GetFsType(); fs {
		case "", "ext4", "xfs":
		default:
			return status.Errorf(codes.InvalidArgument, "unsupported filesystem %q; use ext4 or xfs", fs)
		}
	}
	return nil
}
