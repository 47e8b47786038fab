package volumes

import (
	"context"
	"log/slog"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// needsSizeCheck reports whether only Berth's measurements hold a volume to its size.
func needsSizeCheck(v *berthv1.Volume) bool {
	return v.GetSpec().GetShared() && v.GetState().GetHandle()[storagekind.QuotaHandle] == ""
}

// enforceSize records whether a shared volume exceeds its size, and notifies the nodes that have it open. For a
// directory, it only notifies them. usedMiB is 0 if it is unknown. The next measurement makes up for a failure, and
// a restricted node asks when to stop.
func (m *Manager) enforceSize(ctx context.Context, v *berthv1.Volume, usedMiB uint64) {
	var err error
	switch {
	case volumerules.IsDirectory(v) && storagekind.Oversize(v):
	case !needsSizeCheck(v) || m.cfg.Store.FeatureLevel() < volumerules.OversizeLevel || usedMiB <= footprint.Size(v) && v.GetState().GetOversizeMib() == 0:
		return
	default:
		err = m.set(ctx, v, func(next *berthv1.Volume) {
			if usedMiB > footprint.Size(next) {
				next.State.OversizeMib = usedMiB
			} else if usedMiB > 0 || !storagekind.Oversize(next) {
				next.State.OversizeMib = 0
			}
		})
	}
	if err == nil {
		err = m.notifyWriters(ctx, v)
	}
	if err != nil {
		m.cfg.Log.Warn("cannot apply the size or the quota of a volume on all nodes", slog.String("namespace", v.GetNamespace()), slog.String("volume", v.GetName()), slog.Any("error", err))
	}
}

func (m *Manager) notifyWriters(ctx context.Context, v *berthv1.Volume) error {
	view := m.cfg.Store.View()
	v = volumerules.Stored(view, v)
	var nodes []string
	for _, w := range v.GetState().GetWriters() {
		if n := view.Node(w.GetNodeId()); !slices.Contains(nodes, w.GetNodeId()) && !n.Silent() && volumerules.EnforcesSize(n) {
			nodes = append(nodes, w.GetNodeId())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var group errgroup.Group
	for _, node := range nodes { // all at once, so that a hung node delays no other
		group.Go(func() error {
			_, err := m.order(ctx, view, v, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_restrict})
			return err
		})
	}
	return group.Wait()
}

// DeleteFiles deletes files and directories in a shared volume or a restricted directory, and returns the volume afterwards.
func (m *Manager) DeleteFiles(ctx context.Context, v *berthv1.Volume, paths []string) (*berthv1.Volume, error) {
	paths, err := storagekind.CleanVolumePaths(paths)
	if err != nil {
		return nil, err
	}
	if !v.GetSpec().GetShared() && !storagekind.Oversize(v) {
		return nil, problem.New(problem.Invalid, "name", "volume %s is not shared, and has not grown past the quota", v.GetName()).WithRemedy("delete its files in a task")
	}
	if err := checkIdle(v); err != nil {
		return nil, err
	}
	view := m.cfg.Store.View()
	if volumerules.IsDirectory(v) {
		return m.deleteInDirectory(ctx, view, v, paths)
	}
	if _, err := nodeFor(view, v); err != nil {
		return nil, problem.From(err)
	}
	node, err := nodeForShared(view, v, volumerules.EnforcesSize)
	if err != nil {
		return nil, problem.New(problem.Unsupported, "name", "no node of storage pool %s has an agent that can delete files", v.GetState().GetPool()).
			WithRemedy("upgrade an agent, or grow the volume with %s", problem.Command("berth volume resize"))
	}
	result, err := m.order(ctx, view, v, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_delete_files, Paths: paths})
	if err != nil {
		return nil, problem.From(err)
	}
	m.usage.volumes.Store(v.GetState().GetId(), Usage{UsedMiB: result.GetUsedMib()})
	m.enforceSize(ctx, v, result.GetUsedMib())
	return volumerules.Stored(m.cfg.Store.View(), v), nil
}

func (m *Manager) deleteInDirectory(ctx context.Context, view *state.View, v *berthv1.Volume, paths []string) (*berthv1.Volume, error) {
	result, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_delete_files, Paths: paths})
	if err != nil {
		return nil, problem.From(err)
	}
	m.usage.volumes.Store(v.GetState().GetId(), Usage{UsedMiB: result.GetUsedMib()})
	return m.update(ctx, v, func(view *state.View, next *berthv1.Volume) error {
		volumerules.RecordUsage(view, next, result.GetUsedMib())
		return nil
	})
}

// contentMiB returns the size that a clone of a shared volume, or of its snapshot, needs. It returns 0 if the content
// cannot exceed the source's size.
func contentMiB(source *berthv1.Volume, snapshot string) uint64 {
	switch {
	case !needsSizeCheck(source):
		return 0
	case snapshot != "":
		return volumerules.SnapshotOf(source, snapshot).GetUsedMib()
	}
	return source.GetState().GetOversizeMib()
}
