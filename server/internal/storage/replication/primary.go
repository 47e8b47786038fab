package replication

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

var errDiverged = errors.New("the sites have diverged")

// subject is the VM or the volume as it is now.
type subject struct {
	id, pool string
	// round has a new ID and no time.
	round   *berthv1.ReplicationRound
	volumes []*berthv1.Volume
	// vm is nil unless the subject is a VM with an allocation.
	vm *berthv1.VMOperation
}

// subject returns what the next round would copy.
func (u *unit) subject() (x subject, err error) {
	view, namespace := u.Store.View(), u.r.GetNamespace()
	x.round = &berthv1.ReplicationRound{Parts: []*berthv1.ReplicationPart{{Volume: u.spec.GetVolume()}}}
	if u.spec.GetVm() != "" {
		if x.round, x.vm, err = u.VMs.Capture(view, namespace, u.spec.GetVm()); err != nil {
			return x, err
		}
	}
	x.round.Id, x.id, x.pool = berthv1.RoundPrefix+strings.ToLower(rand.Text()[:12]), x.round.GetResolved().GetId(), u.status.GetPool()
	for _, part := range x.round.GetParts() {
		v, err := volumes.Find(view, namespace, part.GetVolume())
		if err != nil {
			return x, err
		}
		state := v.GetState()
		x.id, x.pool, x.volumes = cmp.Or(x.id, state.GetId()), cmp.Or(x.pool, state.GetPool()), append(x.volumes, v)
		part.VolumeId, part.SizeMib = state.GetId(), state.GetSizeMib()
		switch {
		case v.GetSpec().GetShared():
			return x, problem.New(problem.Unsupported, "", "volume %s is shared, and only block volumes replicate", v.GetName())
		case state.GetPool() != x.pool:
			return x, problem.New(problem.Conflict, "", "volume %s is in storage pool %s, and not in %s", v.GetName(), state.GetPool(), x.pool).WithRemedy("move it")
		case state.GetVm() != "" && u.spec.GetVm() == "":
			return x, problem.New(problem.Conflict, "", "volume %s is a disk of vm %q", v.GetName(), state.GetVm()).WithRemedy("replicate the VM")
		case state.GetReplicationId() != "" && state.GetReplicationId() != u.status.GetId():
			return x, problem.New(problem.Conflict, "", "volume %s belongs to replication %q", v.GetName(), state.GetReplication())
		}
	}
	if x.id != cmp.Or(u.status.GetSubjectId(), x.id) {
		return x, problem.New(problem.Conflict, "", "%s has been replaced by another of that name", resource.ReplicationSubject(u.spec)).WithRemedy("delete the replication, and create it again")
	}
	return x, nil
}

// bind makes this site the primary of a new replication.
func (u *unit) bind(ctx context.Context) error {
	x, err := u.subject()
	if err != nil {
		return err
	}
	view := u.Store.View()
	if volumerules.PoolNamed(view, x.pool).Spec.GetRbd() == nil {
		return problem.New(problem.Unsupported, "", "storage pool %s is not in Ceph, so its volumes cannot replicate", x.pool).WithRemedy("move them to an rbd pool")
	}
	peer := resource.PoolMirror.Spec(view.Resource(resource.PoolMirror.Ref("", x.pool))).GetPeer()
	if err := checkAllowed(view, peer, &berthv1.ReplicationKey{Namespace: u.r.GetNamespace(), Pool: x.pool}); err != nil {
		return err
	}
	u.status = &berthv1.ReplicationStatus{Id: uuid.NewString(), Role: berthv1.RolePrimary, Peer: peer, Pool: x.pool, SubjectId: x.id}
	return u.save(ctx, nil)
}

// include adds the subject's volumes to the replication.
func (u *unit) include(ctx context.Context, x subject) error {
	return u.edit(ctx, x.volumes, func(v *berthv1.Volume) error {
		switch state := v.GetState(); {
		case state.GetReplicationId() == u.status.GetId():
			return nil
		case state.GetReplicationId() != "" || state.GetPool() != x.pool || volumerules.Deleted(v):
			return problem.New(problem.Conflict, "", "volume %s was changed concurrently", volumerules.Name(v))
		}
		if err := volumerules.Busy(v); err != nil {
			return err
		}
		v.State.Replication, v.State.ReplicationId = u.r.GetName(), u.status.GetId()
		return nil
	})
}

// lead offers the newest round, and takes another if that is due or now is set. It returns the delay before the next call.
func (u *unit) lead(ctx context.Context, now bool) (time.Duration, error) {
	if u.role() == "" {
		if err := u.bind(ctx); err != nil {
			return 0, err
		}
	}
	// The pool may have been paired with a replacement of the other site.
	u.status.Peer = cmp.Or(resource.PoolMirror.Spec(u.Store.View().Resource(resource.PoolMirror.Ref("", u.status.GetPool()))).GetPeer(), u.status.GetPeer())
	x, unready := u.subject()
	if unready == nil {
		unready = u.include(ctx, x)
	}
	refusal, err := u.offer(ctx)
	if err == nil && unready == nil && !pending(u.status) {
		_, removed := u.split(idsOf(slices.Concat(x.round.GetParts(), u.status.GetRound().GetParts())))
		err = u.release(ctx, removed)
	}
	if err := cmp.Or(err, unready, refusal); err != nil {
		return 0, err
	}
	if overdue(u.status, time.Now()) {
		if err := u.resend(ctx); err != nil {
			return 0, err
		}
	}
	switch wait := untilRound(u.status, x.round.GetParts(), u.spec.GetSchedule(), time.Now()); {
	case wait > 0 && !now:
		return min(wait, idlePoll), nil
	case pending(u.status): // Ceph can corrupt a copy while mirror snapshots pile up
		return 0, controllers.Waiting("copying the previous round to region " + u.status.GetPeer())
	}
	return waitDelay, u.take(ctx, x.round, x.vm)
}

// resend finds out why the newest round has not arrived. It drops a round whose snapshots are gone, as after the
// restore of the cluster's state.
func (u *unit) resend(ctx context.Context) error {
	round := u.status.GetRound()
	all, _ := u.split(idsOf(round.GetParts()))
	images, err := u.Volumes.Mirror(ctx, all, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_resend, Round: round.GetId()}, nil)
	if err != nil {
		return err
	}
	if len(images) != len(round.GetParts()) || !every(images, (*berthv1.MirrorImage).GetHasRound) {
		u.status.Round = nil
		return nil
	}
	for i, image := range images {
		if image.GetError() != "" {
			return problem.New(problem.Conflict, "", "region %s cannot copy volume %s: %s", u.status.GetPeer(), all[i].GetName(), image.GetError()).
				WithRemedy("if that persists, delete the replication and apply it again")
		}
	}
	return nil
}

// offer sends this site's state, and records the peer's. refusal is why the peer cannot take a new round.
func (u *unit) offer(ctx context.Context) (refusal, _ error) {
	view, s := u.Store.View(), u.status
	offer := &berthv1.ReplicationOffer{Key: u.key(), Spec: u.spec, SubjectId: s.GetSubjectId(), Forced: s.GetForced()}
	if s.GetRound().GetTime() != nil {
		offer.Round = s.GetRound()
	}
	for _, v := range u.volumes() {
		key, err := u.Keyring.VolumeKey(view, v)
		if err != nil {
			return nil, err
		}
		x := v.GetState()
		offer.Volumes = append(offer.Volumes, &berthv1.ReplicatedVolume{
			Name: v.GetName(), Id: x.GetId(), Spec: v.GetSpec(), Owned: x.GetVmId() != "", Key: key, Exact: x.GetExact(), Generation: berthv1.ImageGeneration(x.GetHandle()),
			Snapshots: slices.DeleteFunc(slices.Clone(x.GetSnapshots()), func(snapshot *berthv1.VolumeSnapshot) bool {
				return snapshot.GetCreateTime().AsTime().After(offer.GetRound().GetTime().AsTime())
			}),
		})
	}
	peer, err := u.call(ctx, &berthv1.ReplicationCall{Offer: offer})
	if err != nil {
		return nil, err
	}
	if observe(s, peer); s.GetDiverged() {
		return nil, errDiverged
	} else if peer.GetRefused() || peer.GetRole() != berthv1.RoleStandby {
		return problem.New(problem.Conflict, "", "region %s refuses the copy: %s", s.GetPeer(), oneLine(peer.GetReason())), nil
	}
	return nil, nil
}

// writersOf returns the allocations that may be writing to volumes, sorted.
func writersOf(all []*berthv1.Volume) (allocs []string) {
	for _, v := range all {
		for _, w := range v.GetState().GetWriters() {
			if w.GetFenceTime() == nil && !w.GetReadOnly() {
				allocs = append(allocs, w.GetAllocId())
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(allocs)))
}

// undisturbed reports whether nothing but the paused writers can have changed the volumes between two readings.
func undisturbed(before, after []*berthv1.Volume) bool {
	if slices.ContainsFunc(after, reverting) {
		return false
	}
	if writers := writersOf(before); len(writers) > 0 {
		return slices.Equal(writers, writersOf(after))
	}
	return slices.EqualFunc(before, after, func(a, b *berthv1.Volume) bool { return a.GetModifyRevision() == b.GetModifyRevision() })
}

func reverting(v *berthv1.Volume) bool {
	op := v.GetState().GetOperation()
	return op != nil && op.GetAction() == berthv1.VolumeOperation_revert
}

func (u *unit) checkMirror() error {
	if mirror := u.Store.View().Resource(resource.PoolMirror.Ref("", u.status.GetPool())); !mirror.Ready() {
		return problem.New(problem.Unavailable, "", "the mirror of storage pool %s is not ready", u.status.GetPool()).WithRemedy("ask an operator to inspect the pool_mirror")
	}
	return nil
}

// take takes a round, and stores it. The peer has just reported its copy.
func (u *unit) take(ctx context.Context, round *berthv1.ReplicationRound, vm *berthv1.VMOperation) error {
	if err := u.checkMirror(); err != nil {
		return err
	}
	before, _ := u.split(idsOf(round.GetParts()))
	if at := slices.IndexFunc(before, reverting); at >= 0 {
		return controllers.Waiting(volumerules.Busy(before[at]).Reason)
	}
	switch writers := writersOf(before); {
	case len(writers) == 0 || u.spec.GetVm() == "":
		vm = nil
	case !slices.Equal(writers, []string{vm.GetAllocId()}):
		return problem.New(problem.Unavailable, "", "the VM is moving, or another allocation writes to its volumes")
	default:
		vm.Snapshot.Consistent = u.spec.GetConsistent() && !round.GetResolved().GetCreatedStopped()
	}
	began := timestamppb.Now()
	if _, err := u.Volumes.Mirror(ctx, before, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_take, Round: round.GetId(), Keep: keptRounds(u.status)}, vm); err != nil {
		return err
	}
	if after, _ := u.split(idsOf(round.GetParts())); !undisturbed(before, after) {
		return controllers.Waiting("the volumes were opened or changed during the round, which is repeated")
	}
	u.status.Round = proto.CloneOf(round)
	u.status.Round.Time = began
	return u.save(ctx, nil)
}

// checkIdle returns an error if anything but the replication's VM uses the volumes.
func (u *unit) checkIdle(all []*berthv1.Volume) error {
	view := u.Store.View()
	for _, v := range all {
		for _, c := range volumerules.Claims(view, v) {
			if c.Alloc.Wanted() && !c.Alloc.Terminal() && c.Alloc.GetJob() != u.spec.GetVm() {
				return problem.New(problem.Conflict, "name", "volume %s is in use by %s", v.GetName(), c.Alloc.Name()).WithRemedy("stop job %s there first", c.Alloc.GetJob())
			}
		}
	}
	return nil
}

// beginDemotion accepts the peer's request for a switchover. The role stays while a round is pending, so that the VM
// stops only if rounds arrive.
func (u *unit) beginDemotion(ctx context.Context) error {
	refusal, err := u.offer(ctx)
	if err := cmp.Or(err, refusal); err != nil {
		return err
	}
	if s := u.status; pending(s) {
		if overdue(s, time.Now()) {
			return problem.New(problem.Conflict, "", "the round of %s is still being copied", s.GetRound().GetTime().AsTime().Format(time.RFC3339)).
				WithRemedy("nothing was stopped; try again when the round has arrived")
		}
		return nil
	}
	round, err := u.lastRound()
	if err != nil {
		return err
	}
	u.status.Role, u.status.Round = berthv1.RoleDemoting, round
	return u.save(ctx, nil)
}

// lastRound returns the round that a switchover would hand over now.
func (u *unit) lastRound() (*berthv1.ReplicationRound, error) {
	x, err := u.subject()
	if err != nil {
		return nil, err
	}
	// The VM could not be deleted while it still owns a removed disk.
	if listed, others := u.split(idsOf(x.round.GetParts())); len(others) > 0 || len(listed) != len(x.volumes) {
		return nil, problem.New(problem.Conflict, "", "the VM's disks have just changed").WithRemedy("try again after the next round")
	}
	return x.round, cmp.Or(u.checkIdle(x.volumes), u.checkMirror())
}

func isStandby(v *berthv1.Volume) bool { return v.GetState().GetStandby() }

// standDown turns volumes into standby copies, and deletes the VM. It returns controllers.Waiting until they are closed.
// With force, silent nodes do not count.
func (u *unit) standDown(ctx context.Context, all []*berthv1.Volume, force bool) error {
	err := u.edit(ctx, all, func(v *berthv1.Volume) error {
		if busy := volumerules.Busy(v); busy != nil && !v.GetState().GetStandby() {
			return controllers.Waiting(busy.Reason)
		}
		v.State.Standby = true
		return nil
	})
	if err == nil && u.spec.GetVm() != "" {
		err = u.VMs.Remove(ctx, u.r.GetNamespace(), u.spec.GetVm(), u.status.GetSubjectId())
	}
	if err != nil {
		return err
	}
	view := u.Store.View()
	for _, v := range all {
		// A job may wait for a standby copy, so only the allocations that have opened it count.
		if v = volumerules.Stored(view, v); len(v.GetState().GetWriters()) > 0 {
			if err := volumes.CheckUnused(view, v, force); err != nil {
				return controllers.Waiting(problem.From(err).Reason)
			}
		}
	}
	return nil
}

// demote takes the next step of a switchover at the old primary. The images stay primary until the peer has stored
// the last round, so that a failover from an earlier one cannot overwrite them.
func (u *unit) demote(ctx context.Context) error {
	refusal, err := u.offer(ctx)
	if err = cmp.Or(err, refusal); !slices.ContainsFunc(u.volumes(), isStandby) {
		// Nothing has stopped yet, and the VM may have changed since the request. The peer's command repeats that.
		round, changed := u.lastRound()
		if err = cmp.Or(err, changed); err != nil {
			u.status.Role, u.status.Round = berthv1.RolePrimary, nil
			return err
		}
		u.status.Round = round
		err = u.save(ctx, nil)
	}
	if err != nil {
		return err
	}
	if err := u.standDown(ctx, u.volumes(), false); err != nil {
		return err
	}
	s := u.status
	if s.GetRound().GetTime() == nil {
		round := proto.CloneOf(s.GetRound())
		for _, part := range round.GetParts() {
			part.SizeMib = volumerules.Find(u.Store.View(), u.r.GetNamespace(), part.GetVolume()).GetState().GetSizeMib()
		}
		return u.take(ctx, round, nil)
	}
	if pending(s) {
		return controllers.Waiting("copying the last changes to region " + s.GetPeer())
	}
	if err := u.order(ctx, berthv1.MirrorOrder_demote, u.volumes()); err != nil {
		return err
	}
	s.Role, s.Released, s.Forced = berthv1.RoleStandby, true, false
	return nil
}

// discard takes the next step of discarding a diverged copy.
func (u *unit) discard(ctx context.Context) error {
	peer, err := u.ask(ctx)
	if err != nil {
		return err
	} else if peer.GetRole() != berthv1.RolePrimary {
		return problem.New(problem.Conflict, "", "region %s is no longer the primary, so this site keeps its data", u.status.GetPeer()).
			WithRemedy("run %s at the site to keep", u.command("failover"))
	}
	// A disk that only this site has goes to the recycle bin with the VM.
	shared, own := u.split(peer.GetVolumeIds())
	if err := u.release(ctx, own); err != nil {
		return err
	}
	if err := u.standDown(ctx, shared, true); err != nil {
		return err
	}
	if err := u.order(ctx, berthv1.MirrorOrder_discard, u.volumes()); err != nil {
		return err
	}
	if err := u.edit(ctx, u.volumes(), func(v *berthv1.Volume) error { v.State.Snapshots = nil; return nil }); err != nil {
		return err
	}
	s := u.status
	u.status = &berthv1.ReplicationStatus{Id: s.GetId(), Role: berthv1.RoleStandby, Peer: s.GetPeer(), Pool: s.GetPool(), SubjectId: s.GetSubjectId()}
	return nil
}
