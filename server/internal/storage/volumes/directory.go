package volumes

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// WantsDirectory reports whether a new volume is a directory. A spec that restores a backup must come from RestoreSpec.
func WantsDirectory(spec *berthv1.VolumeSpec) bool {
	return spec.GetSizeMib() == 0 && spec.GetClone()+spec.GetImage() == ""
}

// recordUsage applies the result of a directory's survey to its record.
func recordUsage(view *state.View, v *berthv1.Volume, result *berthv1.VolumeResult) {
	if volumerules.SetHandle(v.GetState(), result.GetHandle()); result.GetUsedMib() > 0 { // otherwise the node is still measuring it
		volumerules.RecordUsage(view, v, result.GetUsedMib())
	}
}

// inspectUnknown asks a node about the data with the ID of v, and marks v as a directory if the data is one.
func (m *Manager) inspectUnknown(ctx context.Context, view *state.View, v *berthv1.Volume) (*berthv1.VolumeResult, error) {
	found, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect})
	if !problem.Is(err, problem.NotFound) || v.GetState().GetPool() != volumerules.LocalPool || !volumerules.HasDirectories(view.Node(v.GetNodeId())) {
		return found, err
	}
	v.State.Directory = true
	return m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect})
}
