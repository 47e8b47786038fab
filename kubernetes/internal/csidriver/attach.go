package csidriver

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxVolumes is the number of disks that a VM can have in addition to its root disk.
	maxVolumes   = 15
	pollInterval = 500 * time.Millisecond
	// plugTimeout bounds the wait for a hot-plug. The caller repeats a call that exceeds it.
	plugTimeout = time.Minute
)

func hasDisk(vm *berthv1.VMInfo, volume string) bool {
	return slices.ContainsFunc(vm.GetDisks(), func(d *berthv1.VMDiskInfo) bool { return d.GetName() == Serial(volume) })
}

// claimant returns the name of the VM or job of a claim.
func claimant(c *berthv1.VolumeClaim) string {
	name, _, _ := strings.Cut(c.GetAllocName(), ".")
	return name
}

func claimedBy(v *berthv1.Volume, vm string) bool {
	return slices.ContainsFunc(v.GetClaims(), func(c *berthv1.VolumeClaim) bool { return claimant(c) == vm })
}

// released reports whether a VM has neither a claim on a volume nor the volume open.
func released(v *berthv1.Volume, vm *berthv1.VMInfo) bool {
	return !claimedBy(v, vm.GetName()) && !slices.ContainsFunc(v.GetState().GetWriters(), func(w *berthv1.VolumeWriter) bool {
		return w.GetAllocId() == vm.GetAllocId() && w.GetFenceTime() == nil
	})
}

func (c *Controller) vm(ctx context.Context, name string) (*berthv1.VMInfo, error) {
	return c.API.VMs.GetVM(ctx, &berthv1.GetVMRequest{Name: name, Consistent: true})
}

// ControllerPublishVolume hot-plugs a disk into a VM. It first moves a local volume to the VM's host.
func (c *Controller) ControllerPublishVolume(ctx context.Context, q *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if err := cmp.Or(required("volume_id", q.GetVolumeId(), "node_id", q.GetNodeId()), checkCapabilities(q.GetVolumeCapability())); err != nil {
		return nil, err
	}
	v, err := c.get(ctx, q.GetVolumeId())
	vm, vmErr := c.vm(ctx, q.GetNodeId())
	if err := cmp.Or(err, vmErr); err != nil {
		return nil, err
	}
	if !hasDisk(vm, v.GetName()) {
		if err := c.attach(ctx, v, vm); err != nil {
			return nil, err
		}
	}
	err = c.await(ctx, v.GetName(), vm.GetName(), "attached to", func(v *berthv1.Volume, vm *berthv1.VMInfo) bool {
		return claimedBy(v, vm.GetName()) && !vm.GetUpdating()
	})
	return &csi.ControllerPublishVolumeResponse{}, err
}

func (c *Controller) attach(ctx context.Context, v *berthv1.Volume, vm *berthv1.VMInfo) error {
	switch {
	case len(v.GetClaims()) > 0 && v.GetNodeId() != "": // in a shared pool, the servers know whether the claimant can be fenced
		return status.Errorf(codes.FailedPrecondition, "volume %s is in use by %s", v.GetName(), v.GetClaims()[0].GetAllocName())
	case len(vm.GetDisks()) > maxVolumes:
		return status.Errorf(codes.ResourceExhausted, "VM %s has reached its limit of %d volumes", vm.GetName(), maxVolumes)
	case vm.GetNodeId() == "":
		return status.Errorf(codes.Unavailable, "VM %s is %s, and has no host", vm.GetName(), vm.GetState())
	case v.GetNodeId() != "" && (v.GetNodeId() != vm.GetNodeId() || v.GetState().GetMove() != nil):
		if _, err := c.API.Volumes.UpdateVolume(ctx, &berthv1.UpdateVolumeRequest{Name: v.GetName(), Node: vm.GetNodeId()}); err != nil {
			return err
		}
	}
	// SCSI disks share one PCIe port, and their removal does not wait for the guest.
	disk := &berthv1.VMDisk{Name: Serial(v.GetName()), Volume: v.GetName(), Bus: "scsi"}
	return c.edit(ctx, &berthv1.EditVMRequest{Name: vm.GetName(), AddDisks: []*berthv1.VMDisk{disk}})
}

// edit changes a VM. Concurrent edits of one VM would conflict.
func (c *Controller) edit(ctx context.Context, q *berthv1.EditVMRequest) error {
	c.editing.Lock()
	defer c.editing.Unlock()
	_, err := c.API.VMs.EditVM(ctx, q)
	if err != nil && problem.From(err).Field == "allow_restart" {
		return status.Errorf(codes.ResourceExhausted, "VM %s cannot change its disks while it runs; each needs 40 MiB of memory on its host and in the quota", q.GetName())
	}
	return err
}

// ControllerUnpublishVolume removes a disk from a VM, and returns when another VM can use it.
func (c *Controller) ControllerUnpublishVolume(ctx context.Context, q *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "node_id", q.GetNodeId()); err != nil {
		return nil, err
	}
	vm, err := c.vm(ctx, q.GetNodeId())
	if err == nil && hasDisk(vm, q.GetVolumeId()) && vm.GetState() != berthv1.VMDeleting {
		err = c.edit(ctx, &berthv1.EditVMRequest{Name: vm.GetName(), RemoveDisks: []string{Serial(q.GetVolumeId())}})
	}
	if err == nil {
		err = c.await(ctx, q.GetVolumeId(), vm.GetName(), "detached from", released)
	}
	if err != nil && !problem.Is(err, problem.NotFound) {
		return nil, err
	}
	return &csi.ControllerUnpublishVolumeResponse{}, nil
}

// await polls a volume and a VM until done returns true.
func (c *Controller) await(ctx context.Context, volume, name, goal string, done func(*berthv1.Volume, *berthv1.VMInfo) bool) error {
	deadline := time.Now().Add(plugTimeout)
	return delay.Until(ctx, pollInterval, func() (bool, error) {
		v, err := c.get(ctx, volume)
		vm, vmErr := c.vm(ctx, name)
		if err := cmp.Or(err, vmErr); err != nil || done(v, vm) {
			return true, err
		}
		if time.Now().After(deadline) {
			return true, status.Errorf(codes.DeadlineExceeded, "volume %s is not %s VM %s yet: %s", volume, goal, name, cmp.Or(vm.GetReason(), vm.GetState()))
		}
		return false, nil
	})
}
