package replication

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

// Limits of what a peer can offer. A VM has 16 disks, which may all have been replaced since the last round.
const maxVolumes, maxSnapshots, maxAddresses, keyBytes = 64, 512, 64, 32

// checkPaired returns an error unless a pool has a mirror to the cluster that is now the peer in a region.
func checkPaired(view *state.View, region, pool string) error {
	r := view.Resource(storagekind.PoolMirror.Ref("", pool))
	switch pinned := resource.Details(r, &berthv1.PoolMirrorStatus{}).GetTrustDomain(); {
	case r == nil || r.GetDeleteTime() != nil || storagekind.PoolMirror.Spec(r).GetPeer() != region:
		return problem.New(problem.Denied, "", "storage pool %.64q is not mirrored to the other site", pool).WithRemedy("ask an operator to apply a pool_mirror")
	case pinned == "" || pinned != trustDomainOf(view, region):
		return problem.New(problem.Unavailable, "", "storage pool %s is not paired with the other site", pool).WithRemedy("ask an operator to inspect the pool_mirror")
	}
	return nil
}

func trustDomainOf(view *state.View, region string) string {
	return traffickind.PeeringStatus(view.Resource(traffickind.Peering.Ref("", region))).GetInfo().GetTrustDomain()
}

// checkAllowed returns an error unless this site's operator lets a namespace replicate to and from a region.
func checkAllowed(view *state.View, region string, key *berthv1.ReplicationKey) error {
	if err := checkPaired(view, region, key.GetPool()); err != nil {
		return err
	}
	if !slices.Contains(storagekind.PoolMirror.Spec(view.Resource(storagekind.PoolMirror.Ref("", key.GetPool()))).GetNamespaces(), key.GetNamespace()) {
		return problem.New(problem.Denied, "", "the mirror of storage pool %s does not allow namespace %.64q", key.GetPool(), key.GetNamespace()).
			WithRemedy("ask an operator to add the namespace to the pool_mirror")
	}
	return nil
}

// Answer serves the call of the peer in a region.
func (s *Service) Answer(ctx context.Context, region string, call *berthv1.ReplicationCall) (*berthv1.ReplicationAnswer, error) {
	if call.GetPair() != "" {
		site, err := s.site(ctx, region, call.GetPair())
		return &berthv1.ReplicationAnswer{Site: site}, err
	}
	key := cmp.Or(call.GetGet(), call.GetOffer().GetKey(), call.GetRelease())
	if err := checkAllowed(s.Store.View(), region, key); err != nil {
		return nil, err
	}
	name := controller.Key{Namespace: key.GetNamespace(), Name: key.GetName()}
	// A step may hold the lock for long. The peer repeats a release until the role has changed.
	if u := s.load(name); call.GetGet() != nil || call.GetOffer() == nil && u.role() != berthv1.RolePrimary {
		return u.answer(region, key), nil
	}
	unlock, err := s.lock(ctx, name)
	if err != nil && call.GetOffer() == nil {
		return s.load(name).answer(region, key), nil
	} else if err != nil {
		return nil, err
	}
	defer unlock()
	if call.GetOffer() != nil {
		refusal := s.answerOffer(ctx, region, name, call.GetOffer())
		answer := s.load(name).answer(region, key)
		if refusal != nil {
			answer.Refused, answer.Reason = true, oneLine(refusal.Error())
		}
		return answer, nil
	}
	if u := s.load(name); u.is(region, key) && u.role() == berthv1.RolePrimary && u.r.GetDeleteTime() == nil {
		defer s.requeue(name)
		if err := u.beginDemotion(ctx); err != nil {
			return nil, err
		}
	}
	return s.load(name).answer(region, key), nil
}

// is reports whether a replication, which may be nil, is the one that a peer means.
func (u *unit) is(region string, key *berthv1.ReplicationKey) bool {
	return u.role() != "" && u.status.GetId() == key.GetId() && u.status.GetPool() == key.GetPool() && u.status.GetPeer() == region
}

// answer describes a replication, which may be nil. It reveals nothing about a namesake.
func (u *unit) answer(region string, key *berthv1.ReplicationKey) *berthv1.ReplicationAnswer {
	if !u.is(region, key) {
		return &berthv1.ReplicationAnswer{}
	}
	s := u.status
	answer := &berthv1.ReplicationAnswer{
		Role: s.GetRole(), CopyId: s.GetCopyId(), CopyTime: s.GetCopyTime(), Diverged: s.GetDiverged(), Forced: s.GetForced(), Released: s.GetReleased(),
		Reason: u.r.GetStatus().GetReason(), FeatureLevel: u.Store.View().FeatureLevel(),
	}
	for _, v := range u.volumes() {
		answer.VolumeIds = append(answer.VolumeIds, v.GetState().GetId())
	}
	return answer
}

// answerOffer returns why an offer is refused, or nil.
func (s *Service) answerOffer(ctx context.Context, region string, name controller.Key, offer *berthv1.ReplicationOffer) error {
	if err := checkOffer(offer); err != nil {
		return err
	}
	u := s.load(name)
	if u.role() == "" {
		var err error
		if u, err = s.createStandby(ctx, region, name, offer); err != nil {
			return err
		}
	}
	switch {
	case !u.is(region, offer.GetKey()) || u.status.GetSubjectId() != offer.GetSubjectId():
		if u.role() == berthv1.RoleStandby {
			s.requeue(name) // it deletes itself if the peer has replaced it
		}
		return problem.New(problem.Exists, "", "another replication is named %q there", name.Name).WithRemedy("wait until it is deleted, or choose another name")
	case u.r.GetDeleteTime() != nil:
		return problem.New(problem.Conflict, "", "the replication is being deleted there")
	case u.role() == berthv1.RoleStandby && !diverged(u.status, berthv1.RolePrimary, offer.GetForced()):
		return u.receive(ctx, offer)
	}
	if !u.status.GetDiverged() {
		s.requeue(name) // the controller asks the peer, and records the divergence
	}
	return problem.New(problem.Conflict, "", "that site is %s, and has data of its own", u.role()).WithRemedy("run %s there", u.command("discard"))
}

// createStandby stores the peer's new replication. It takes over a resource that names the same subject and has no role,
// because that has no data.
func (s *Service) createStandby(ctx context.Context, region string, name controller.Key, offer *berthv1.ReplicationOffer) (*unit, error) {
	view, spec, ref := s.Store.View(), offer.GetSpec(), storagekind.Replication.Ref(name.Namespace, name.Name)
	taken := view.Resource(vmkind.VM.Ref(name.Namespace, spec.GetVm())) != nil || volumerules.Find(view, name.Namespace, spec.GetVolume()) != nil
	if taken {
		return nil, problem.New(problem.Exists, "", "that site has another %s", storagekind.ReplicationSubject(spec)).WithRemedy("delete or rename it")
	}
	for r := range view.Resources(storagekind.Replication.Name, name.Namespace) {
		if storagekind.ReplicationStatus(r).GetId() == offer.GetKey().GetId() {
			return nil, problem.New(problem.Exists, "", "replication %q has the same ID", r.GetName())
		}
	}
	limit := securitykind.MaxCount(projectpolicy.Of(view, name.Namespace).Limits(projectpolicy.Tenant), storagekind.Replication.Name)
	if _, err := s.Core.WriteResource(ctx, ref, spec, new(view.Resource(ref).GetSpecRevision()), limit); err != nil {
		return nil, err
	}
	u := s.load(name)
	if u == nil {
		return nil, problem.New(problem.Conflict, "", "the replication was deleted concurrently")
	}
	u.status = &berthv1.ReplicationStatus{Id: offer.GetKey().GetId(), Role: berthv1.RoleStandby, Peer: region, Pool: offer.GetKey().GetPool(), SubjectId: offer.GetSubjectId()}
	return u, u.save(ctx, nil)
}

func isUUID(text string) bool {
	parsed, _ := uuid.Parse(text)
	return parsed.String() == text
}

func errOffer(what string) error {
	return problem.New(problem.Invalid, "", "the offer has an invalid %s", what)
}

// checkOffer validates what a peer has sent, and applies the defaults of its volumes.
func checkOffer(offer *berthv1.ReplicationOffer) error {
	spec := offer.GetSpec()
	if _, err := storagekind.Replication.Check(spec); err != nil {
		return err
	}
	if !isUUID(offer.GetKey().GetId()) || !isUUID(offer.GetSubjectId()) || len(offer.GetVolumes()) > maxVolumes {
		return errOffer("ID or number of volumes")
	}
	offered := map[string]*berthv1.ReplicatedVolume{}
	for _, v := range offer.GetVolumes() {
		if err := checkVolume(offer, v); err != nil {
			return err
		} else if offered[v.GetId()] != nil {
			return errOffer("volume ID")
		}
		offered[v.GetId()] = v
	}
	round := offer.GetRound()
	if round == nil {
		return checkSchedule(spec.GetSchedule())
	}
	for _, p := range round.GetParts() {
		v := offered[p.GetVolumeId()]
		if delete(offered, p.GetVolumeId()); v == nil || v.GetName() != p.GetVolume() || p.GetSizeMib() == 0 || p.GetSizeMib() > v.GetSpec().GetSizeMib() {
			return errOffer("volume in its round")
		}
	}
	switch {
	case !berthv1.IsRound(round.GetId()) || !round.GetTime().IsValid() || len(round.GetParts()) == 0 || len(round.GetAddresses()) > maxAddresses:
		return errOffer("round")
	case (round.GetVm() == nil) != (spec.GetVm() == "") || spec.GetVm() != "" && round.GetResolved().GetId() != offer.GetSubjectId():
		return errOffer("VM")
	case spec.GetVm() != "":
		if _, err := vmkind.VM.Check(round.GetVm()); err != nil {
			return err
		}
	}
	return checkSchedule(spec.GetSchedule())
}

func checkVolume(offer *berthv1.ReplicationOffer, v *berthv1.ReplicatedVolume) (err error) {
	spec := offer.GetSpec()
	invalidSnapshot := func(s *berthv1.VolumeSnapshot) bool {
		return !berthv1.ValidVolumeName(s.GetName()) || !berthv1.ValidVolumeName(volumerules.StoredName(s)) || s.GetUsedMib() > v.GetSpec().GetSizeMib()*2+64
	}
	switch {
	case !berthv1.ValidVolumeName(v.GetName()) || !isUUID(v.GetId()) || v.GetSpec() == nil:
		return errOffer("volume")
	case spec.GetVm() == "" && (v.GetName() != spec.GetVolume() || v.GetId() != offer.GetSubjectId() || v.GetOwned()):
		return errOffer("volume")
	case v.GetOwned() && !strings.HasPrefix(v.GetName(), spec.GetVm()+"."):
		return errOffer("disk")
	case v.GetSpec().GetPool() != offer.GetKey().GetPool() || v.GetSpec().GetShared() || v.GetSpec().GetSizeMib() == 0:
		return errOffer("pool or size of volume " + v.GetName())
	case v.GetSpec().GetEncrypted() && len(v.GetKey()) != keyBytes || !v.GetSpec().GetEncrypted() && len(v.GetKey()) > 0:
		return errOffer("key of volume " + v.GetName())
	case len(v.GetSnapshots()) > maxSnapshots || slices.ContainsFunc(v.GetSnapshots(), invalidSnapshot):
		return errOffer("snapshot of volume " + v.GetName())
	}
	v.Spec, err = volumes.Canonical(v.GetSpec())
	return err
}
