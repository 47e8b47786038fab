package vm

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// changeWait is how long the controller waits for a change of a volume. A longer one, such as a move,
	// continues without it.
	changeWait = 5 * time.Second
	// moveInterval spaces out the attempts to move a volume. A failed move restores the volume's old settings,
	// which would otherwise start the next attempt immediately.
	moveInterval = 5 * time.Minute
)

// move identifies the attempts to move a volume to a pool.
type move struct{ volumeID, pool string }

// mayMove reports whether another attempt is due, and records its time.
func (s *service) mayMove(m move) bool {
	for attempt, started := range s.moves.Range {
		if time.Since(started.(time.Time)) >= moveInterval {
			s.moves.CompareAndDelete(attempt, started)
		}
	}
	_, recent := s.moves.LoadOrStore(m, time.Now())
	return !recent
}

// volume returns the volume that the VM owns for a disk, or nil.
func (d definition) volume(view *state.View, disk string) *berthv1.Volume {
	if v := volumerules.Find(view, d.r.GetNamespace(), d.volumeName(disk)); v != nil && v.GetState().GetVmId() == d.resolved.GetId() {
		return v
	}
	return nil
}

// recycled returns the volume in the recycle bin that a disk of a recovered VM takes, or nil.
func (d definition) recycled(view *state.View, disk *berthv1.VMOwnedDisk) *berthv1.Volume {
	if disk.GetRecycledId() == "" {
		return nil
	}
	v := volumerules.Stored(view, &berthv1.Volume{Namespace: d.r.GetNamespace(), Name: d.volumeName(disk.GetName()), State: &berthv1.VolumeState{Id: disk.GetRecycledId()}})
	if !volumerules.Deleted(v) || v.GetStatus() != berthv1.Volume_ready {
		return nil
	}
	return v
}

// ownedVolumes returns the volumes that the VM owns, including those of removed disks. Standby copies belong to
// the VM at another site.
func (d definition) ownedVolumes(view *state.View) []*berthv1.Volume {
	return slices.DeleteFunc(slices.Collect(view.VolumesWithPrefix(d.r.GetNamespace(), d.volumeName(""))), func(v *berthv1.Volume) bool {
		return v.GetState().GetVmId() == "" || v.GetState().GetVmId() != d.resolved.GetId() || v.GetState().GetStandby()
	})
}

// claims reports whether a job, which may be nil, claims a volume.
func claims(job *berthv1.Job, volume string) bool {
	return slices.ContainsFunc(job.GroupNamed(groupName).GetVolumes(), func(r *berthv1.VolumeRequest) bool { return r.Grant("").GetName() == volume })
}

// changedSpec returns the settings that a volume needs for a disk, or nil if it has them.
func changedSpec(v *berthv1.Volume, disk *berthv1.VMOwnedDisk) *berthv1.VolumeSpec {
	spec := proto.CloneOf(v.GetSpec())
	if spec.Pool, spec.SizeMib = disk.GetVolume().GetPool(), max(spec.GetSizeMib(), disk.GetVolume().GetSizeMib()); proto.Equal(spec, v.GetSpec()) {
		return nil
	}
	return spec
}

// createVolumes creates the missing volumes. It returns controllers.Waiting until they have their content.
func (s *service) createVolumes(ctx context.Context, d definition) (waiting error) {
	view := s.Store.View()
	if slices.ContainsFunc(d.resolved.GetDisks(), func(disk *berthv1.VMOwnedDisk) bool { return d.volume(view, disk.GetName()) == nil }) {
		missing, err := d.planVolumes(&withVolumes{View: view})
		for i := 0; err == nil && i < len(missing); i++ {
			err = s.putVolume(ctx, missing[i])
		}
		if err != nil {
			return err
		}
		view = s.Store.View()
	}
	for _, disk := range d.resolved.GetDisks() {
		if name := disk.GetName(); d.unfinished(view, name) {
			v := d.volume(view, name)
			if err := s.CreationError(v); err != nil {
				return aboutDisk(name, err)
			}
			if waiting == nil {
				waiting = waitingFor("creating", d.volumeName(name), v)
			}
		}
	}
	return waiting
}

// unfinished reports whether the volume of a disk is missing or has no content yet.
func (d definition) unfinished(view *state.View, disk string) bool {
	v := d.volume(view, disk)
	return v == nil || v.GetStatus() == berthv1.Volume_creating
}

// creationFailure returns why the controller's last attempt to create a new VM has failed, or "". For a VM that
// has had a job, the result is meaningless.
func (d definition) creationFailure() string {
	if details := d.r.GetStatus().GetDetails(); text(details, "state") == berthv1.VMFailed {
		return text(details, "pending")
	}
	return ""
}

// neverCreated reports whether the VM's creation has failed, and no allocation has ever claimed one of its volumes.
func (d definition) neverCreated(view *state.View) bool {
	claimed := func(v *berthv1.Volume) bool { return len(v.GetState().GetClaimNodes()) > 0 }
	return d.creationFailure() != "" && !slices.ContainsFunc(d.ownedVolumes(view), claimed)
}

// reproducible reports whether a volume that was never claimed is blank, or a copy of data that still exists.
// A restored volume is not, because its backup may have been deleted.
func (d definition) reproducible(view *state.View, v *berthv1.Volume) bool {
	switch spec, x := v.GetSpec(), v.GetState(); {
	case len(x.GetSnapshots()) > 0:
		return false
	case spec.GetImage() != "":
		return view.ResolveImage(v.GetNamespace(), spec.GetImage()) != nil
	case spec.GetClone() != "": // without a snapshot, the source may have changed since
		source, name, err := volumerules.CloneSource(view, v.GetNamespace(), spec)
		snapshot := volumerules.SnapshotOf(source, name)
		return err == nil && snapshot != nil && !source.GetState().GetMissing() &&
			!snapshot.GetCreateTime().AsTime().After(d.r.GetCreateTime().AsTime()) // a later one is a namesake
	default:
		return x.GetBlank() && !x.GetBlankInDoubt()
	}
}

// discardFailed destroys the reproducible volumes of a deleted VM that was never created. It spares those that
// came from the recycle bin.
func (s *service) discardFailed(ctx context.Context, d definition) error {
	if !d.neverCreated(s.Store.View()) {
		return nil
	}
	for _, disk := range d.resolved.GetDisks() {
		view := s.Store.View()
		v := d.volume(view, disk.GetName())
		if v == nil || v.GetState().GetStandby() || disk.GetRecycledId() != "" || !d.reproducible(view, v) {
			continue
		}
		brief, cancel := context.WithTimeout(ctx, changeWait)
		err := s.PurgeVolume(brief, v)
		if cancel(); d.volume(s.Store.View(), disk.GetName()) != nil { // otherwise the destruction continues
			return err
		}
	}
	return nil
}

// putVolume stores a new volume, or a changed one unless another change has preceded it.
func (s *service) putVolume(ctx context.Context, v *berthv1.Volume) error {
	return controllers.Commit(ctx, s.Proposer, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_PoolVolumeChanged{PoolVolumeChanged: &berthv1.PoolVolumeChanged{Volume: v, CheckRevision: v.GetModifyRevision()}}
	})
}

func waitingFor(activity, name string, v *berthv1.Volume) error {
	text := activity + " volume " + name
	if v.GetStatusReason() != "" {
		text += ": " + v.GetStatusReason()
	}
	return controllers.Waiting(text)
}

// changeVolumes grows and moves the volumes. It returns controllers.Waiting until that has finished.
func (s *service) changeVolumes(ctx context.Context, d definition) (first error) {
	for _, disk := range d.resolved.GetDisks() {
		view := s.Store.View()
		if d.unfinished(view, disk.GetName()) {
			continue
		}
		v := d.volume(view, disk.GetName())
		spec, attempt, revision := changedSpec(v, disk), move{v.GetState().GetId(), disk.GetVolume().GetPool()}, v.GetModifyRevision()
		if spec != nil && (spec.GetPool() == v.GetSpec().GetPool() || s.mayMove(attempt)) {
			brief, cancel := context.WithTimeout(ctx, changeWait)
			err := s.ChangeVolume(brief, v, spec, false)
			if cancel(); first == nil && !problem.Is(err, problem.Timeout) {
				first = aboutDisk(disk.GetName(), err)
			}
			if v = d.volume(s.Store.View(), disk.GetName()); v.GetModifyRevision() == revision { // no move has begun
				s.moves.Delete(attempt)
			}
		}
		switch x := v.GetState(); {
		case first != nil:
		case x.GetPool() != disk.GetVolume().GetPool():
			first = waitingFor("moving", v.GetName(), v)
		case x.GetSizeMib() < v.GetSpec().GetSizeMib():
			first = waitingFor("growing", v.GetName(), v)
		}
	}
	return first
}

// recycleVolumes moves the owned volumes that the VM's job no longer claims to the recycle bin: those of
// removed disks, or all if the VM is being deleted.
func (s *service) recycleVolumes(ctx context.Context, d definition) (first error) {
	view, deleting := s.Store.View(), d.r.GetDeleteTime() != nil
	// A revert takes a volume from the bin, and writes the spec that needs it before its operation ends. Both checks
	// below use one view, so at least one of them keeps that volume.
	if d.stale(view) {
		return nil
	}
	for _, v := range d.ownedVolumes(view) {
		needed := slices.ContainsFunc(d.resolved.GetDisks(), func(disk *berthv1.VMOwnedDisk) bool { return d.volumeName(disk.GetName()) == v.GetName() })
		if !deleting && (needed || claims(d.storedJob(view), v.GetName()) || v.GetState().GetOperation().GetVm() != nil) {
			continue
		}
		if err := s.RecycleVolume(ctx, v, deleting); err != nil && first == nil {
			first = problem.New(problem.KindOf(err), "disks", "waiting to move volume %s to the recycle bin: %s", v.GetName(), problem.From(err).Reason)
		}
	}
	return first
}
