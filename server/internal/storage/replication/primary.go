package replication

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

var errDiverged = errors.New("the sites have diverged")

// lead offers the newest round, and takes another if that is due or now is set. It returns the delay before the next call.
func (u *unit) lead(ctx context.Context, now bool) (time.Duration, error) {
	if u.role() == "" {
		if err := u.bind(ctx); err != nil {
			return 0, err
		}
	}
	// The pool may have been paired with a replacement of the other site.
	u.status.Peer = cmp.Or(storagekind.PoolMirror.Spec(u.Store.View().Resource(storagekind.PoolMirror.Ref("", u.status.GetPool()))).GetPeer(), u.status.GetPeer())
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
	u.peerLevel = cmp.Or(peer.GetFeatureLevel(), unreportedLevel)
	s.Warnings = lossWarnings(u.peerLevel, s)
	if observe(s, peer); s.GetDiverged() {
		return nil, errDiverged
	} else if peer.GetRefused() || peer.GetRole() != berthv1.RoleStandby {
		return problem.New(problem.Conflict, "", "region %s refuses the copy: %s", s.GetPeer(), oneLine(peer.GetReason())), nil
	}
	return nil, nil
}
