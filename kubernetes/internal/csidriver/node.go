package csidriver

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
	"k8s.io/utils/exec"
)

// Node is the CSI node service. It runs in a guest, and has no access to Berth.
type Node struct {
	csi.UnimplementedNodeServer
	vm      string
	device  func(volume string) string
	mounter *mount.SafeFormatAndMount
	// busy has the volumes with a call in flight. The kubelet repeats a call that has timed out, such as a long mkfs.
	busy sync.Map
}

// NewNode returns the service of a VM. device returns the block device of a volume, or "" if the guest has none.
func NewNode(vm string, device func(volume string) string) *Node {
	return &Node{vm: vm, device: device, mounter: mount.NewSafeFormatAndMount(mount.NewWithoutSystemd(""), exec.New())}
}

// NodeGetInfo returns the VM's name and its limit of volumes.
func (n *Node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: n.vm, MaxVolumesPerNode: maxVolumes}, nil
}

// NodeGetCapabilities lists the optional calls.
func (*Node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	resp := &csi.NodeGetCapabilitiesResponse{}
	for _, t := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, csi.NodeServiceCapability_RPC_GET_VOLUME_STATS, csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}}})
	}
	return resp, nil
}

// exclusive runs f unless the request is invalid or the volume is busy.
func (n *Node) exclusive(volume string, invalid error, f func() error) error {
	if err := cmp.Or(required("volume_id", volume), invalid); err != nil {
		return err
	}
	if _, busy := n.busy.LoadOrStore(volume, true); busy {
		return status.Errorf(codes.Aborted, "another operation on volume %s is in progress", volume)
	}
	defer n.busy.Delete(volume)
	err := f()
	if _, ok := status.FromError(err); !ok {
		return status.Error(codes.Internal, err.Error())
	}
	return err
}

func (n *Node) find(volume string) (string, error) {
	if device := n.device(volume); device != "" {
		return device, nil
	}
	return "", status.Errorf(codes.NotFound, "the guest has no disk with the serial number %s, of volume %s", Serial(volume), volume)
}

// NodeStageVolume mounts a disk's filesystem, which it creates if the disk is blank.
func (n *Node) NodeStageVolume(_ context.Context, q *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	staging, want := q.GetStagingTargetPath(), q.GetVolumeCapability().GetMount()
	invalid := cmp.Or(required("staging_target_path", staging), checkCapabilities(q.GetVolumeCapability()))
	return &csi.NodeStageVolumeResponse{}, n.exclusive(q.GetVolumeId(), invalid, func() error {
		device, err := n.find(q.GetVolumeId())
		if err != nil || want == nil {
			return err
		}
		if mounted, err := n.mounter.IsMountPoint(staging); err != nil || mounted {
			return err
		}
		return n.mounter.FormatAndMount(device, staging, cmp.Or(want.GetFsType(), "ext4"), want.GetMountFlags())
	})
}

// NodeUnstageVolume unmounts a disk's filesystem. The directory belongs to the caller.
func (n *Node) NodeUnstageVolume(_ context.Context, q *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	staging := q.GetStagingTargetPath()
	return &csi.NodeUnstageVolumeResponse{}, n.exclusive(q.GetVolumeId(), required("staging_target_path", staging), func() error {
		switch mounted, err := n.mounter.IsMountPoint(staging); {
		case mounted || mount.IsCorruptedMnt(err):
			return n.mounter.Unmount(staging)
		case errors.Is(err, fs.ErrNotExist):
			return nil
		default:
			return err
		}
	})
}

// NodePublishVolume bind-mounts the filesystem or the device for a pod.
func (n *Node) NodePublishVolume(_ context.Context, q *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	target, capability := q.GetTargetPath(), q.GetVolumeCapability()
	invalid := cmp.Or(required("target_path", target, "staging_target_path", q.GetStagingTargetPath()), checkCapabilities(capability))
	return &csi.NodePublishVolumeResponse{}, n.exclusive(q.GetVolumeId(), invalid, func() error {
		source, err := n.prepareTarget(q)
		if err != nil {
			return err
		}
		if mounted, err := n.mounter.IsMountPoint(target); err != nil || mounted {
			return err
		}
		options := append([]string{"bind"}, capability.GetMount().GetMountFlags()...)
		if q.GetReadonly() || capability.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY {
			options = append(options, "ro")
		}
		return n.mounter.Mount(source, target, "", options)
	})
}

// prepareTarget creates the mount point, and returns what to mount there.
func (n *Node) prepareTarget(q *csi.NodePublishVolumeRequest) (string, error) {
	if q.GetVolumeCapability().GetBlock() == nil {
		// Otherwise the pod would write to the VM's root disk.
		if staged, err := n.mounter.IsMountPoint(q.GetStagingTargetPath()); !staged {
			return "", errors.Join(status.Errorf(codes.FailedPrecondition, "volume %s is not staged", q.GetVolumeId()), err)
		}
		return q.GetStagingTargetPath(), os.MkdirAll(q.GetTargetPath(), 0o750)
	}
	device, err := n.find(q.GetVolumeId())
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(q.GetTargetPath(), os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return "", err
	}
	return device, f.Close()
}

// NodeUnpublishVolume removes a pod's mount.
func (n *Node) NodeUnpublishVolume(_ context.Context, q *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, n.exclusive(q.GetVolumeId(), required("target_path", q.GetTargetPath()), func() error {
		return mount.CleanupMountPoint(q.GetTargetPath(), n.mounter, true)
	})
}

// inspect returns the size of a volume's device, and whether path is a filesystem.
func (n *Node) inspect(volume, path string) (device string, size int64, isFilesystem bool, err error) {
	if device, err = n.find(volume); err != nil {
		return "", 0, false, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", 0, false, status.Error(codes.NotFound, err.Error())
	}
	f, err := os.Open(device)
	if err != nil {
		return "", 0, false, err
	}
	defer f.Close()
	size, err = f.Seek(0, io.SeekEnd)
	return device, size, info.IsDir(), err
}

// NodeGetVolumeStats returns the usage of a filesystem, or the size of a device.
func (n *Node) NodeGetVolumeStats(_ context.Context, q *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "volume_path", q.GetVolumePath()); err != nil {
		return nil, err
	}
	_, size, isFilesystem, err := n.inspect(q.GetVolumeId(), q.GetVolumePath())
	if err != nil || !isFilesystem {
		return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: size}}}, err
	}
	var s unix.Statfs_t
	if err := unix.Statfs(q.GetVolumePath(), &s); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: int64(s.Blocks) * s.Bsize, Available: int64(s.Bavail) * s.Bsize, Used: int64(s.Blocks-s.Bfree) * s.Bsize},
		{Unit: csi.VolumeUsage_INODES, Total: int64(s.Files), Available: int64(s.Ffree), Used: int64(s.Files - s.Ffree)},
	}}, nil
}

// NodeExpandVolume grows a filesystem to the size of its disk.
func (n *Node) NodeExpandVolume(_ context.Context, q *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	resp := &csi.NodeExpandVolumeResponse{}
	err := n.exclusive(q.GetVolumeId(), required("volume_path", q.GetVolumePath()), func() error {
		device, size, isFilesystem, err := n.inspect(q.GetVolumeId(), q.GetVolumePath())
		if resp.CapacityBytes = size; err != nil {
			return err
		}
		if size < q.GetCapacityRange().GetRequiredBytes() {
			return status.Errorf(codes.Unavailable, "the guest does not see the new size of volume %s yet", q.GetVolumeId())
		}
		if isFilesystem {
			_, err = mount.NewResizeFs(n.mounter.Exec).Resize(device, q.GetVolumePath())
		}
		return err
	})
	return resp, err
}
