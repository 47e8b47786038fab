package manager

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stat reports the space that files use if the volume is mounted here, and otherwise the allocated space.
func (m *Manager) stat(ctx context.Context, v *volume) (*berthv1.VolumeResult, error) {
	usage, survey, err := v.survey(ctx)
	if err != nil {
		return nil, err
	}
	_, measured := v.backend.(storage.Surveyor)
	switch a, _ := m.load(v.key); {
	case a == nil || !a.Ready || v.isDisk():
	case !v.isShared():
		if mounted, err := a.stack().Check(); err == nil {
			usage.Used, survey.FilesystemMib = mounted.Used, bytesize.CeilMiB(mounted.Bytes)
		}
	case !measured:
		usage.Used = tree.Usage(ctx, a.stack().Mountpoint())
	}
	if m.readsInPlace(v) {
		survey.CopyMib = 0
	}
	size := max(usage.Bytes-v.headerBytes(), 0)
	return &berthv1.VolumeResult{SizeMib: uint64(size >> 20), UsedMib: v.usedMiB(usage.Used, size), Survey: survey}, nil
}

// survey returns a volume's usage, and what its pool holds in addition to its content.
func (v *volume) survey(ctx context.Context) (storage.Usage, *berthv1.VolumeSurvey, error) {
	surveyor, ok := v.backend.(storage.Surveyor)
	if !ok {
		usage, err := v.backend.Stat(ctx, v.image)
		if _, ok := v.backend.(storage.Snapshotter); !ok {
			return usage, &berthv1.VolumeSurvey{}, err
		}
		return usage, &berthv1.VolumeSurvey{SnapshotMib: uint64(v.bytes() >> 20)}, err
	}
	found, err := surveyor.Survey(ctx, v.image)
	survey := &berthv1.VolumeSurvey{Listed: true, SnapshotMib: v.charge(found.NextSnapshot, found.Bytes)}
	if !found.SharesBlocks {
		survey.CopyMib = survey.GetSnapshotMib()
	}
	for _, s := range found.Snapshots {
		survey.HasCopy = survey.GetHasCopy() || s.Name == storage.TemporarySnapshot
		if berthv1.ValidVolumeName(s.Name) {
			survey.Snapshots = append(survey.Snapshots, &berthv1.VolumeSnapshot{
				Name: s.Name, CreateTime: timestamppb.New(s.Created), SizeMib: uint64(max(s.Bytes-v.headerBytes(), 0) >> 20),
				UsedMib: v.charge(s.Used, s.Bytes) + bytesize.CeilMiB(s.MemoryBytes),
			})
		}
	}
	return found.Usage, survey, err
}

// charge returns the MiB that a copy counts as: its used space, but at least 1.
func (v *volume) charge(used, imageBytes int64) uint64 {
	return max(v.usedMiB(used, max(imageBytes-v.headerBytes(), 0)), 1)
}

// usedMiB rounds used space up. Only a shared volume or a directory can exceed its size.
func (v *volume) usedMiB(used, size int64) uint64 {
	if used += 1<<20 - 1; !v.isTree() {
		used = min(used, size)
	}
	return uint64(used >> 20)
}

// snapshotMiB returns the space that a snapshot counts as, or 0 if the pool does not report it.
func (v *volume) snapshotMiB(ctx context.Context, name string) uint64 {
	_, survey, _ := v.survey(ctx) // the next stat measures it
	for _, s := range survey.GetSnapshots() {
		if s.GetName() == name {
			return s.GetUsedMib()
		}
	}
	return 0
}

func relabel(ctx context.Context, v *volume) error {
	if labeler, ok := v.backend.(storage.Labeler); ok {
		return labeler.Relabel(ctx, v.image)
	}
	return nil
}
