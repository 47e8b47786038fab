package volume

import (
	"context"
	"slices"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var _ hook.Follower = (*Manager)(nil)

// hasImage reports whether a task writes an image to the volume with a label, if that is blank.
func hasImage(t *hook.Task, label string) bool {
	return slices.ContainsFunc(t.Spec.VolumeDisks(), func(d berthv1.VolumeDisk) bool { return d.Volume == label && d.HasImage })
}

// Prepared makes sure that the images that the driver has written are never written again.
func (m *Manager) Prepared(ctx context.Context, t *hook.Task) error {
	if m.pools == nil || len(t.Spec.VolumeDisks()) == 0 {
		return nil
	}
	return hook.Transient(m.pools.Filled(ctx, t.ID))
}

// Updated closes the disks that a VM has released. In a group with several VMs, they stay open until
// the allocation exits, because another VM may still have them.
func (m *Manager) Updated(ctx context.Context, t *hook.Task, applied *drivers.Task) error {
	if m.pools == nil || !t.Driver.Has(drivers.CapVolumes) || slices.ContainsFunc(t.Group.GetTasks(), func(other *berthv1.Task) bool {
		return other.GetName() != t.Spec.GetName() && other.GetDriver() == t.Spec.GetDriver()
	}) {
		return nil
	}
	return m.pools.CloseDetached(ctx, t.ID, applied.Volumes)
}
