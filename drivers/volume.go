package drivers

import "context"

// CapVolumes is the capability of a VolumeUser.
const CapVolumes Capability = "volumes"

// VolumeUser operates on the Volumes of a running VM. The plugin protocol does not carry it. A
// Volume argument is matched by its Name. NotFound means that the VM does not have it attached.
type VolumeUser interface {
	// Quiesce calls do while the guest's file systems are frozen, and thaws them afterwards. It
	// also calls do if the guest has no agent, so that the disks are only crash-consistent. With
	// pause, the VM does no I/O at all meanwhile.
	Quiesce(ctx context.Context, id string, pause bool, do func() error) error
	// UpdateVolume applies a volume's I/O limits, and grows it to its size. It never shrinks one.
	UpdateVolume(ctx context.Context, id string, v Volume) error
	// MirrorVolume copies the attached volume to another of the same size. It returns when both are
	// equal. Later writes go to both, until SwitchVolume is called or the VM exits.
	MirrorVolume(ctx context.Context, id string, to Volume) error
	// SwitchVolume makes the VM use only the given copy, and closes the other. It finishes an
	// incomplete mirror first. If the VM already uses the copy, SwitchVolume cancels any mirror.
	SwitchVolume(ctx context.Context, id string, to Volume) error
}
