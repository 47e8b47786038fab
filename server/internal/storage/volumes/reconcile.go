package volumes

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// orderTimeout limits one attempt. Some orders copy a whole volume.
	orderTimeout = 24 * time.Hour
	// recheck is how often a change checks on what it waits for.
	recheck = time.Second
	// holderRecheck is how often an expired volume checks whether its deleted VM or its instance still needs it.
	holderRecheck = time.Minute
)

// Reconcile performs the next step of a volume's creation, change, move or destruction. It is part of
// the controller "volumes".
func (m *Manager) Reconcile(ctx context.Context, namespace, name string) (again time.Duration, err error) {
	v := volumerules.Find(m.cfg.Store.View(), namespace, name)
	if v == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	// A deletion renames the record, so the controller's queue does not serialize all of a volume's steps.
	if _, busy := m.changing.LoadOrStore(v.GetState().GetId(), cancel); busy {
		return recheck, nil
	}
	defer m.changing.Delete(v.GetState().GetId())
	view := m.cfg.Store.View()
	v = volumerules.Stored(view, v)
	if len(v.GetState().GetLeftovers()) > 0 {
		if again, err = m.attempt(ctx, view, v, stepLeftovers, m.destroyLeftovers); err != nil || v.GetStatus() == berthv1.Volume_deleting {
			return again, err
		}
		view = m.cfg.Store.View()
		v = volumerules.Stored(view, v)
	}
	next, err := m.nextStep(ctx, view, v)
	return sooner(again, next), err
}

func (m *Manager) nextStep(ctx context.Context, view *state.View, v *berthv1.Volume) (time.Duration, error) {
	switch x := v.GetState(); {
	case v == nil, x.GetStandby():
		return 0, nil
	case v.GetStatus() == berthv1.Volume_deleting:
		return m.attempt(ctx, view, v, stepDestroy, m.destroy)
	case volumerules.Deleted(v) && x.GetMove() == nil: // a restore to an instance moves the volume first
		return m.expire(ctx, view, v)
	case v.GetStatus() == berthv1.Volume_creating:
		if wait, err := awaitsFilesystem(view, v); err != nil {
			return m.failed(ctx, v, stepCreate, err)
		} else if wait {
			return recheck, m.set(ctx, v, func(next *berthv1.Volume) { next.StatusReason = awaitingFilesystem })
		}
		return m.attempt(ctx, view, v, stepCreate, m.create)
	case x.GetOperation() != nil:
		return m.perform(ctx, view, v)
	case x.GetMove() != nil:
		again, err := m.attempt(ctx, view, v, stepMove, m.move)
		return cmp.Or(again, recheck), err
	case x.GetOutdated() && m.backoff(v, stepUpdate) == 0:
		if _, err := m.begin(ctx, v, &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_update}); err != nil {
			return m.failed(ctx, v, stepUpdate, refused(err))
		}
		return 0, nil
	}
	again, err := m.scheduleSnapshots(ctx, v)
	return sooner(sooner(again, m.dropTemporary(ctx, v)), m.backoff(v, stepUpdate)), err
}

// sooner returns the shorter of two delays, of which 0 means never.
func sooner(a, b time.Duration) time.Duration {
	if a <= 0 || b <= 0 {
		return max(a, b, 0)
	}
	return min(a, b)
}

// attempt runs a step unless it is backing off. It returns a positive delay if the step has not succeeded.
func (m *Manager) attempt(ctx context.Context, view *state.View, v *berthv1.Volume, s step,
	run func(context.Context, *state.View, *berthv1.Volume) error,
) (time.Duration, error) {
	if wait := m.backoff(v, s); wait > 0 {
		return wait, nil
	}
	if err := run(ctx, view, v); err != nil {
		return m.failed(ctx, v, s, err)
	}
	return 0, m.note(v, s, nil)
}

// failed shows a step's error in the volume's record, and returns the delay before the next attempt.
func (m *Manager) failed(ctx context.Context, v *berthv1.Volume, s step, err error) (time.Duration, error) {
	if ctx.Err() != nil {
		return 0, err
	}
	reason := reasonOf(m.note(v, s, err))
	if reason != v.GetStatusReason() {
		m.cfg.Log.Warn("a change of a volume failed; retrying", slog.String("namespace", v.GetNamespace()), slog.String("volume", v.GetName()), slog.Any("error", err))
	}
	return max(m.backoff(v, s), poll), m.set(ctx, v, func(next *berthv1.Volume) { next.StatusReason = reason })
}

func (m *Manager) create(ctx context.Context, view *state.View, v *berthv1.Volume) (err error) {
	if v.GetState().GetRestoreUnresolved() {
		return m.resolveRestore(ctx, v)
	}
	order, spec, node := &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_create}, v.GetSpec(), ""
	var source *berthv1.Volume
	if spec.GetClone() != "" {
		if source, order.Name, err = volumerules.CloneSource(view, v.GetNamespace(), spec); err != nil {
			return refused(err)
		}
		if op := source.GetState().GetOperation(); order.GetName() == "" && op.GetAction() == berthv1.VolumeOperation_revert {
			return refused(volumerules.Busy(source))
		}
		order.Name = volumerules.StoredName(volumerules.SnapshotOf(source, order.GetName()))
		if order.Source, err = m.access(view, source); err != nil {
			return refused(err)
		}
		if node, err = nodeFor(view, source); err != nil {
			return err
		}
	}
	if spec.GetEncrypted() && v.GetState().GetSealedKey() == nil {
		// A clone shares its source's encrypted blocks, and therefore its key.
		sealed, err := m.cfg.Keyring.SealVolumeKey(ctx, v, order.GetSource().GetKey())
		if err != nil {
			return err
		}
		return m.set(ctx, v, func(next *berthv1.Volume) { next.State.SealedKey = sealed })
	}
	if v.GetState().GetAwaitsUpload() {
		return m.set(ctx, v, showAwaitedUpload)
	}
	wanted := copyOf(v, nil)
	wanted.State.SizeMib = spec.GetSizeMib()
	if spec.GetImage() != "" {
		image, err := findImage(view, v.GetNamespace(), spec.GetImage())
		if err != nil {
			return refused(err)
		}
		wanted.Spec.Image = image.GetName() + "@" + image.GetDigest()
		if image.GetFormat() == "raw" { // the only format that a node cannot detect
			order.Name = image.GetFormat()
		}
	}
	if spec.GetRestore() != "" {
		access, err := m.BackupAccess(view, v.GetNamespace(), targetOf(view, v.GetNamespace(), spec))
		if withAccess(order, access); err != nil {
			return refused(err)
		}
	}
	result, err := m.order(ctx, view, wanted, node, order)
	if err != nil {
		return m.keepRestoring(view, v, m.noteOutcome(ctx, order.GetBackupScope().GetTarget(), err))
	}
	exact := result.GetExact() && spec.GetEncrypted() && volumerules.ContentWarning(view, source) == ""
	return m.set(ctx, v, func(next *berthv1.Volume) {
		next.State.Exact = exact
		next.StatusReason, next.State.Handle, next.State.SizeMib = "", result.GetHandle(), spec.GetSizeMib()
		if next.GetStatus() == berthv1.Volume_creating {
			next.Status = berthv1.Volume_ready
		}
		keepRestored(next, result.GetDisks())
	})
}

func findImage(view *state.View, namespace, name string) (*berthv1.Image, error) {
	if image := view.ResolveImage(namespace, name); image != nil {
		return image, nil
	}
	return nil, problem.New(problem.NotFound, "image", "image %.80q not found", name).WithRemedy("list the images with berth image list")
}

// UsesImage reports whether a node may be creating a volume from the image with this name or digest.
func UsesImage(view *state.View, nodeID, ref string) bool {
	for v := range view.CreatingVolumes("") {
		if v.GetSpec().GetImage() == "" {
			continue
		}
		image, pool := view.ResolveImage(v.GetNamespace(), v.GetSpec().GetImage()), volumerules.Pool{Name: v.GetState().GetPool()}
		name, digest, _ := strings.Cut(ref, "@")
		if image != nil && cmp.Or(v.GetNodeId(), nodeID) == nodeID && pool.Serves(view.Node(nodeID)) &&
			(ref == image.GetDigest() || name == image.GetName() && cmp.Or(digest, image.GetDigest()) == image.GetDigest()) {
			return true
		}
	}
	return false
}

// expire begins the destruction of a volume whose time in the recycle bin is over. The volumes of a deleted VM
// wait for the one that stores its definition.
func (m *Manager) expire(ctx context.Context, view *state.View, v *berthv1.Volume) (time.Duration, error) {
	at := v.GetState().GetExpireTime()
	if at == nil {
		return 0, nil
	}
	if wait := time.Until(at.AsTime()); wait > 0 {
		return wait, nil
	}
	if lineage.NewIndex(view).Claim(volumerules.Owner(view, v)).Head != nil { // its instance would wait for the data
		return holderRecheck, nil
	}
	if vm := volumerules.DeletedVMOf(view, v); vm != nil && vm.ID() != v.GetState().GetId() {
		return max(time.Until(vm.Holder.GetState().GetExpireTime().AsTime()), holderRecheck), nil
	}
	return 0, m.set(ctx, v, func(next *berthv1.Volume) {
		if next.GetState().GetExpireTime() != nil && next.GetState().GetMove() == nil { // otherwise it has just been restored
			next.Status = berthv1.Volume_deleting
		}
	})
}

// destroy destroys a volume's data, and then removes its record, and with it the key.
func (m *Manager) destroy(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	if err := m.destroyAt(ctx, view, v); err != nil {
		return err
	}
	if err := m.destroyShared(ctx, view, v); err != nil {
		return err
	}
	return m.forget(ctx, v)
}

// destroyAt destroys the data that v describes, unless its node was removed or its filesystem was never created.
func (m *Manager) destroyAt(ctx context.Context, view *state.View, v *berthv1.Volume) error {
	if footprint.DefinitionOnly(v) || volumerules.OnlyShared(v) {
		return nil
	}
	if ceph := cephOf(view, v); ceph != nil && ceph.GetFilesystem() == nil || v.GetNodeId() != "" && view.Node(v.GetNodeId()) == nil {
		return nil
	}
	_, err := m.order(ctx, view, v, "", &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_destroy})
	return err
}

// forget removes a volume's record.
func (m *Manager) forget(ctx context.Context, v *berthv1.Volume) (err error) {
	for first := true; first || problem.IsStale(err); first = false {
		if v = volumerules.Stored(m.cfg.Store.View(), v); v == nil {
			return nil
		}
		err = m.commit(ctx, &berthv1.PoolVolumeChanged{Volume: v, CheckRevision: v.GetModifyRevision(), Remove: true})
	}
	for s := range stepCount {
		_ = m.note(v, s, nil)
	}
	return err
}

// moveToBin turns a record into that of a deleted volume. A volume that was never ready is not kept.
func moveToBin(v *berthv1.Volume, purge bool) {
	if !volumerules.Deleted(v) {
		v.Name, v.StatusReason, v.State.DeleteTime = volumerules.BinName(v), "", timestamppb.Now()
		v.State.ExpireTime = timestamppb.New(time.Now().Add(berthv1.DefaultDiskRetention))
		v.State.Vm, v.State.VmId = "", ""
	}
	if purge || v.GetStatus() == berthv1.Volume_creating {
		v.Status = berthv1.Volume_deleting
	}
}

// Distrust returns the record of a volume from a restored snapshot without the steps that destroy data,
// because the volume may have changed since. Copies that the record no longer lists are reported as
// unknown data. level is the snapshot's feature level.
func Distrust(v *berthv1.Volume, level uint32) *berthv1.Volume {
	if v.GetSpec() == nil {
		return v
	}
	v = copyOf(v, nil)
	x := v.GetState()
	x.ExpireTime, x.Operation, x.Move, x.Leftovers, v.Spec.Pool = nil, nil, nil, nil, x.GetPool()
	if v.GetStatus() == berthv1.Volume_deleting {
		v.Status = berthv1.Volume_ready
	}
	if i := x.GetInstance(); i != nil {
		i.Discarded = false
	}
	if volumerules.IsDirectory(v) && x.GetOversizeMib() == 0 { // the quota may have been raised since
		volumerules.Exempt(v)
	}
	// A VM must not write its image over a disk that has been filled since.
	x.Blank = x.GetBlank() && level >= footprint.AccountingLevel
	x.BlankInDoubt = x.GetBlank()
	// A fence of that time may have been lifted since, and its node may be the writer again.
	x.Writers = slices.DeleteFunc(x.Writers, func(w *berthv1.VolumeWriter) bool { return w.GetFenceTime() != nil })
	return v
}
