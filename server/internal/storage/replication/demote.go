package replication

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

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
	if lost := lostAt(u.peerLevel, round); lost != "" {
		return problem.New(problem.Conflict, "", "region %s runs an earlier release, which would drop the VM's %s", u.status.GetPeer(), lost).
			WithRemedy("nothing was stopped; upgrade that site first")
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
