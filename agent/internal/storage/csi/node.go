package csi

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/locker"
	"google.golang.org/grpc/codes"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/window"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/csidir"
	"github.com/berthd/berth/problem"
)

// The plugin publishes a volume once on a node. Each attachment is a window on that device, and has
// a file in the volume's directory. The last one to leave unpublishes the volume.

// volumeLocks serializes the node calls for one volume, as the specification requires.
var volumeLocks = locker.New()

// nodeVolume is a volume on this node.
type nodeVolume struct {
	*plugin
	id, dir          string
	context, secrets map[string]string
	capability       *spec.VolumeCapability
	// sole, unless nil, reports whether no other node uses the volume. lastNode is the plugin's ID of the last node that did.
	sole     func(context.Context) bool
	lastNode string
}

func (b *Backend) volumeDir(name string) string { return filepath.Join(b.dir, "volumes", name) }

func (b *Backend) onNode(p *plugin, name string, handle map[string]string) *nodeVolume {
	return &nodeVolume{
		plugin: p, id: handle[handleID], dir: b.volumeDir(name), context: volumeContext(handle), secrets: b.pool.Credentials,
		capability: b.capability(), lastNode: handle[csidir.NodeKey],
	}
}

func (v *nodeVolume) device() string { return filepath.Join(v.dir, "device") }

// staging returns the staging directory, or "" if the plugin does not stage volumes.
func (v *nodeVolume) staging() string {
	if v.nodeCan(spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME) {
		return filepath.Join(v.dir, "staging")
	}
	return ""
}

func (v *nodeVolume) isPublished() bool {
	_, err := os.Lstat(v.device())
	return err == nil
}

func (v *nodeVolume) publish(ctx context.Context) error {
	published, err := v.controllerPublish(ctx)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(v.dir, "staging"), 0o700); err != nil {
		return err
	}
	if v.staging() != "" {
		_, err := v.NodeStageVolume(ctx, &spec.NodeStageVolumeRequest{
			VolumeId: v.id, PublishContext: published, StagingTargetPath: v.staging(), VolumeCapability: v.capability, Secrets: v.secrets, VolumeContext: v.context,
		})
		if err != nil {
			return err
		}
	}
	_, err = v.NodePublishVolume(ctx, &spec.NodePublishVolumeRequest{
		VolumeId: v.id, PublishContext: published, StagingTargetPath: v.staging(), TargetPath: v.device(),
		VolumeCapability: v.capability, Secrets: v.secrets, VolumeContext: v.context,
	})
	return err
}

func (v *nodeVolume) unpublish(ctx context.Context) error {
	_, err := v.NodeUnpublishVolume(ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: v.id, TargetPath: v.device()})
	if err = ignoreNotFound(err); err == nil && v.staging() != "" {
		_, err = v.NodeUnstageVolume(ctx, &spec.NodeUnstageVolumeRequest{VolumeId: v.id, StagingTargetPath: v.staging()})
	}
	if err = ignoreNotFound(err); err != nil {
		return err
	}
	node, err := v.nodeID(ctx)
	if node == "" {
		return err
	}
	return v.controllerUnpublish(ctx, node)
}

// busyTimeout is how long a device may stay busy after its windows were closed.
const busyTimeout = 5 * time.Second

// unpublishWhenIdle retries unpublish while the device may be busy. A closed window holds the device until its last reader
// is gone, which can be udev or a search for another window. CSI has no code for a busy device.
func (v *nodeVolume) unpublishWhenIdle(ctx context.Context) (err error) {
	delay.PollEvery(ctx, 100*time.Millisecond, busyTimeout, func() bool {
		err = v.unpublish(ctx)
		return codeOf(err) != codes.Internal && codeOf(err) != codes.Unknown
	})
	return err
}

// expand makes the published device at least as large as bytes.
func (v *nodeVolume) expand(ctx context.Context, bytes int64) error {
	size, err := deviceSize(v.device())
	if err == nil && size < bytes && v.nodeCan(spec.NodeServiceCapability_RPC_EXPAND_VOLUME) {
		_, err = v.NodeExpandVolume(ctx, &spec.NodeExpandVolumeRequest{
			VolumeId: v.id, VolumePath: v.device(), StagingTargetPath: v.staging(), CapacityRange: &spec.CapacityRange{RequiredBytes: bytes}, VolumeCapability: v.capability, Secrets: v.secrets,
		})
		if err == nil {
			size, err = deviceSize(v.device())
		}
	}
	if err == nil && size < bytes {
		return problem.New(problem.Unavailable, "", "the plugin's device %s has %d MiB instead of %d", v.device(), size>>20, bytes>>20).
			WithRemedy("check that the plugin's task mounts its directory with the propagation rshared")
	}
	return err
}

// directory returns a published filesystem. Without its mount, tasks would write to the node's memory.
func (v *nodeVolume) directory() (string, error) {
	path, err := filepath.EvalSymlinks(v.device())
	if err != nil || storage.MountAt(path) == nil {
		return "", problem.New(problem.Unavailable, "", "the plugin has mounted no filesystem at %s", v.device()).
			WithRemedy("check that the plugin's task mounts its directory with the propagation rshared")
	}
	return path, nil
}

func deviceSize(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return 0, problem.New(problem.Unsupported, "", "the plugin published a directory instead of a block device").
			WithRemedy("create a shared volume, or use a plugin that supports block volumes")
	}
	return f.Seek(0, io.SeekEnd)
}

// attachment returns the name of the plugin's volume for a use, and of the use's window.
func (b *Backend) attachment(img storage.Image, use storage.Use) (volume, name string) {
	volume = b.volumeName(img, use)
	return volume, window.Name(b.pool.NodeID, volume, use.Dir)
}

// withAttachment calls do with the volume of a use, and the path of the use's file.
func (b *Backend) withAttachment(ctx context.Context, img storage.Image, use storage.Use, do func(v *nodeVolume, user string) error) error {
	volume, name := b.attachment(img, use)
	volumeLocks.Lock(volume)
	defer volumeLocks.Unlock(volume) //nolint:errcheck // it is locked
	return b.withPlugin(ctx, func(p *plugin) (err error) {
		handle := img.Handle
		if use.Snapshot.Name != "" {
			if handle, err = b.copyHandle(ctx, p, volume, img, use.Snapshot); err != nil {
				return err
			}
		}
		v := b.onNode(p, volume, handle)
		if use.Snapshot.Name == "" && !b.pool.Directories {
			v.sole = img.Sole
		}
		return do(v, filepath.Join(v.dir, name+".user"))
	})
}

// Attach implements storage.Backend.
func (b *Backend) Attach(ctx context.Context, img storage.Image, use storage.Use) (device storage.Device, err error) {
	if use.Snapshot.Name != "" {
		err = b.withPlugin(ctx, func(p *plugin) error {
			return delay.Until(ctx, time.Second, func() (bool, error) {
				s, err := b.createSnapshot(ctx, p, img, use.Snapshot.Name)
				return s.GetReadyToUse(), err
			})
		})
	} else if !use.Exclusive && !use.ReadOnly && !b.pool.Directories {
		err = problem.New(problem.Unsupported, "", "a CSI volume can be open on only one node, so its VM cannot migrate live")
	}
	if err != nil {
		return device, err
	}
	volume, name := b.attachment(img, use)
	if err := os.MkdirAll(b.volumeDir(volume), 0o700); err != nil { // tells Detach that a temporary volume may exist
		return device, err
	}
	err = b.withAttachment(ctx, img, use, func(v *nodeVolume, user string) (err error) {
		if err := errors.Join(os.MkdirAll(v.dir, 0o700), os.WriteFile(user, nil, 0o600)); err != nil {
			return err
		}
		if err := v.publish(ctx); err != nil {
			return err
		}
		if b.pool.Directories {
			device.Path, err = v.directory()
			return err
		}
		if err := v.expand(ctx, img.Bytes); err != nil {
			return err
		}
		device.Path, err = window.Window{Name: name, Device: v.device(), Bytes: img.Bytes, ReadOnly: use.ReadOnly || use.Snapshot.Name != ""}.Open()
		return err
	})
	return device, err
}

// Detach implements storage.Backend.
func (b *Backend) Detach(ctx context.Context, img storage.Image, use storage.Use) error {
	volume, name := b.attachment(img, use)
	if err := window.Close(name); err != nil {
		return err
	}
	// A reboot removes the directory, but the storage still has the volume attached to this node.
	if _, err := os.Stat(b.volumeDir(volume)); err != nil && (use.Snapshot.Name != "" || img.Handle[handleID] == "") {
		return nil
	}
	found := false
	err := b.withAttachment(ctx, img, use, func(v *nodeVolume, user string) error {
		found = true
		_ = os.Remove(user) // Attach may not have got that far
		if others, _ := filepath.Glob(filepath.Join(v.dir, "*.user")); len(others) > 0 {
			return nil
		}
		err := v.unpublishWhenIdle(ctx)
		if err == nil && use.Snapshot.Name != "" {
			err = v.delete(ctx)
		}
		if err != nil {
			return err
		}
		return storage.RemoveDir(v.dir)
	})
	if !found && use.Snapshot.Name != "" && (problem.Is(err, problem.Invalid) || problem.Is(err, problem.NotFound)) { // the plugin cannot create the copy
		return storage.RemoveDir(b.volumeDir(volume))
	}
	return err
}
