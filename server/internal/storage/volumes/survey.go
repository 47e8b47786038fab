package volumes

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A pool can hold snapshots that the record lacks, and the reverse, as after the restore of a cluster
// snapshot. A survey brings the record up to date, and never changes the pool.

// newSnapshotID returns a name that the pool has never seen. It starts with the snapshot's name, for
// operators.
func newSnapshotID(name string) string {
	return fmt.Sprintf("%.*s.%s", volumerules.NameInID, name, strings.ToLower(rand.Text()[:10]))
}

// surveyVolume asks a node what the pool holds for a volume, and records that.
func (m *Manager) surveyVolume(ctx context.Context, v *berthv1.Volume) (*berthv1.VolumeSurvey, error) {
	view := m.cfg.Store.View()
	v = cmp.Or(volumerules.Stored(view, v), v)
	result, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_stat})
	if err != nil {
		if next := withMissingData(v, err); next != nil {
			_ = m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: next, CheckRevision: v.GetModifyRevision()}) // otherwise the next survey does it
		}
		return nil, err
	}
	m.usage.volumes.Store(v.GetState().GetId(), Usage{result.GetUsedMib(), result.GetSurvey().GetFilesystemMib()})
	next, survey := proto.CloneOf(v), result.GetSurvey()
	if next.State.Missing = false; volumerules.IsDirectory(v) {
		recordUsage(m.cfg.Store.View(), next, result)
	}
	if v.GetState().GetOperation() == nil && v.GetState().GetMove() == nil {
		recordSnapshots(next.GetState(), survey)
	}
	if _, copying := m.copying.Load(v.GetState().GetId()); !copying && !survey.GetHasCopy() {
		next.State.CopyMib = 0 // an earlier leader's
	}
	// The survey is outdated if the record has changed since the order, and only the leader can record it.
	recorded := proto.Equal(next, v) || m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: next, CheckRevision: v.GetModifyRevision()}) == nil
	if scanning := (needsSizeCheck(v) && survey.GetListed() || volumerules.IsDirectory(v) && !volumerules.OnlyShared(v)) && result.GetUsedMib() == 0; recorded && !scanning {
		m.usage.surveyed.Store(v.GetState().GetId(), v.GetModifyRevision())
	}
	m.enforceSize(ctx, next, result.GetUsedMib())
	return survey, nil
}

// withMissingData returns the next record of a volume if a survey's error is the first to show that its
// pool lacks the data, and otherwise nil.
func withMissingData(v *berthv1.Volume, err error) *berthv1.Volume {
	if !hadNoEffect(err) || !problem.Is(err, problem.NotFound) || volumerules.Busy(v) != nil || v.GetState().GetMissing() {
		return nil
	}
	next := proto.CloneOf(v)
	next.State.Missing = true
	return next
}

// recordSnapshots adds the snapshots that only the pool has. It also marks those that the
// pool lacks, and records the space of the others.
func recordSnapshots(x *berthv1.VolumeState, survey *berthv1.VolumeSurvey) {
	stored := map[string]*berthv1.VolumeSnapshot{}
	for _, s := range survey.GetSnapshots() {
		stored[s.GetName()] = s
	}
	for _, s := range x.GetSnapshots() {
		held := stored[volumerules.StoredName(s)]
		delete(stored, volumerules.StoredName(s))
		if survey.GetListed() {
			s.Missing, s.UsedMib = held == nil, held.GetUsedMib()
		} else {
			s.UsedMib = cmp.Or(s.GetUsedMib(), s.GetSizeMib())
		}
	}
	for _, s := range survey.GetSnapshots() {
		if stored[s.GetName()] == nil || !berthv1.ValidVolumeName(s.GetName()) || len(x.GetSnapshots()) >= 2*maxSnapshots {
			continue
		}
		found := &berthv1.VolumeSnapshot{Name: s.GetName(), CreateTime: s.GetCreateTime(), SizeMib: s.GetSizeMib(), Found: true, UsedMib: s.GetUsedMib()}
		if slices.ContainsFunc(x.GetSnapshots(), func(other *berthv1.VolumeSnapshot) bool { return other.GetName() == s.GetName() }) {
			found.Name, found.Id = newSnapshotID(s.GetName()), s.GetName()
		}
		older := slices.IndexFunc(x.GetSnapshots(), func(other *berthv1.VolumeSnapshot) bool {
			return other.GetCreateTime().AsTime().After(s.GetCreateTime().AsTime())
		})
		if older < 0 {
			older = len(x.GetSnapshots())
		}
		x.Snapshots = slices.Insert(x.Snapshots, older, found)
	}
}

// prepareSnapshot sets a new snapshot's ID, and the space to reserve for it.
func (m *Manager) prepareSnapshot(ctx context.Context, v *berthv1.Volume, op *berthv1.VolumeOperation) error {
	view := m.cfg.Store.View()
	if err := checkOperation(view, cmp.Or(volumerules.Stored(view, v), v), op); err != nil {
		return err
	}
	survey, err := m.surveyVolume(ctx, v)
	if err != nil {
		return problem.From(err)
	}
	op.SnapshotId, op.ReservedMib = newSnapshotID(op.GetName()), survey.GetSnapshotMib()
	return nil
}

// ReserveCopy reserves the space for the temporary snapshot from which a volume is backed up. Call release
// when the backup has ended.
func (m *Manager) ReserveCopy(ctx context.Context, v *berthv1.Volume) (release func(), err error) {
	survey, err := m.surveyVolume(ctx, v)
	if err != nil || survey.GetCopyMib() == 0 {
		return func() {}, err
	}
	m.copying.Store(v.GetState().GetId(), true)
	release = func() {
		defer m.copying.Delete(v.GetState().GetId())
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
		defer cancel()
		_ = m.set(limited, v, func(next *berthv1.Volume) { next.State.CopyMib = 0 }) // otherwise the next survey does it
	}
	if err := m.set(ctx, v, func(next *berthv1.Volume) { next.State.CopyMib = survey.GetCopyMib() }); err != nil {
		release()
		return nil, noSpaceFor("the temporary copy", v, err)
	}
	return release, nil
}

// ReserveOwnSnapshot reserves the space for a snapshot in the VM disks of an instance's volume. Call release when
// the snapshot exists or has failed. It replaces the reservation by a measurement.
func (m *Manager) ReserveOwnSnapshot(ctx context.Context, v *berthv1.Volume, memoryMiB uint64) (release func(), err error) {
	survey, err := m.surveyVolume(ctx, v)
	if err != nil {
		return nil, problem.From(err)
	}
	mib := max(survey.GetSnapshotMib()+memoryMiB, 1)
	if _, taken := m.copying.LoadOrStore(v.GetState().GetId(), true); taken {
		return nil, problem.New(problem.Conflict, "name", "another snapshot of %s is in progress", volumerules.AsRetained(v).Instance()).WithRemedy("try again when it has finished")
	}
	if err := m.set(ctx, v, func(next *berthv1.Volume) { next.State.CopyMib = mib }); err != nil {
		m.copying.Delete(v.GetState().GetId())
		return nil, noSpaceFor("a snapshot", v, err)
	}
	return func() {
		m.copying.Delete(v.GetState().GetId())
		m.stat(context.WithoutCancel(ctx), v, probeTimeout) // otherwise the next survey does it
	}, nil
}

// noSpaceFor names the copy of a volume that a quota or a pool has refused. It returns other errors as they are.
func noSpaceFor(what string, v *berthv1.Volume, err error) error {
	if !problem.Is(err, problem.Exhausted) || problem.From(err).Field != "size" {
		return err
	}
	p := problem.From(err)
	return problem.New(problem.Exhausted, "name", "no space for %s of volume %s: %s", what, v.GetName(), p.Reason).
		WithRemedy("delete snapshots or volumes and empty the recycle bin, or ask an operator for more space")
}

// holdsSnapshots reports whether the copy that a move has left behind has snapshots that the record did
// not list, and that have therefore not moved. Such a copy is spared, and is reported as unknown data.
func (m *Manager) holdsSnapshots(ctx context.Context, view *state.View, v *berthv1.Volume, c *berthv1.VolumeCopy) (bool, error) {
	if v.GetStatus() == berthv1.Volume_deleting || c.GetNodeId() != "" && view.Node(c.GetNodeId()) == nil {
		return false, nil
	}
	result, err := m.order(ctx, view, copyOf(v, c), "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_stat})
	if hadNoEffect(err) && problem.Is(err, problem.NotFound) {
		return false, nil
	}
	return slices.ContainsFunc(result.GetSurvey().GetSnapshots(), func(s *berthv1.VolumeSnapshot) bool {
		return !slices.ContainsFunc(c.GetSnapshots(), func(moved *berthv1.VolumeSnapshot) bool { return moved.GetName() == s.GetName() })
	}), err
}
