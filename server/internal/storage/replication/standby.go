package replication

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// follow checks the standby's copy, and the primary's state.
func (u *unit) follow(ctx context.Context) error {
	s := u.status
	s.Warnings = lacking(u.Store.View(), u.r.GetNamespace(), s.GetRound())
	peer, unreachable := u.ask(ctx)
	images, err := u.Volumes.Mirror(ctx, u.volumes(), &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_inspect, Round: s.GetRound().GetId()}, nil)
	if err != nil {
		return err
	}
	if holding := slices.DeleteFunc(slices.Clone(images), func(i *berthv1.MirrorImage) bool { return !i.GetHasRound() }); len(holding) < len(s.GetRound().GetParts()) {
		s.CopyId, s.CopyTime = "", nil
	}
	switch exists := func(i *berthv1.MirrorImage) bool { return i.GetState() != berthv1.MirrorImage_missing }; {
	case unreachable != nil:
		return unreachable
	case peer.GetRole() == "" && !slices.ContainsFunc(images, exists): // the primary has ended the replication
		return u.change(ctx, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
	case peer.GetRole() == "":
		return fmt.Errorf("region %s no longer has the replication; to use the copy, run %s", s.GetPeer(), u.command("failover"))
	case peer.GetRole() == berthv1.RoleStandby && s.GetReleased():
		return fmt.Errorf("region %s has not taken over yet; run %s there, or %s here", s.GetPeer(), u.command("switchover"), u.command("failover"))
	case peer.GetRole() == berthv1.RoleStandby:
		return fmt.Errorf("no site is the primary; run %s", u.command("switchover"))
	}
	return nil
}

// lacking returns a warning for each resource that the VM of a round needs, and that this site does not have.
func lacking(view *state.View, namespace string, round *berthv1.ReplicationRound) (warnings []string) {
	if round.GetVm() == nil {
		return nil
	}
	refs, _ := vmkind.VM.Check(round.GetVm()) // the offer was checked
	if name := round.GetResolved().GetDefaultNetwork(); name != "" {
		refs = append(refs, resource.Ref{Kind: networkkind.Network.Name, Name: name})
	}
	for _, ref := range refs {
		needed := ref.Kind == networkkind.Network.Name || ref.Kind == networkkind.SecurityGroup.Name
		if needed && view.Resource(&berthv1.ResourceRef{Kind: ref.Kind, Namespace: namespace, Name: ref.Name}) == nil {
			warnings = append(warnings, fmt.Sprintf("a failover needs the %s %.64q at this site", ref.Kind, ref.Name))
		}
	}
	if policy := round.GetVm().GetBackup(); storagekind.TargetRefs(policy) != nil && view.Resource(storagekind.BackupTarget.Ref("", policy.GetTarget())) == nil {
		warnings = append(warnings, fmt.Sprintf("without the backup target %.64q at this site, the VM loses its backup policy when it moves", policy.GetTarget()))
	}
	for _, m := range round.GetVm().GetMounts() {
		if volumerules.Find(view, namespace, m.GetVolume()) == nil {
			warnings = append(warnings, fmt.Sprintf("a failover needs the shared volume %q at this site", m.GetVolume()))
		}
	}
	return warnings
}

// receive applies an offer. A volume that is refused does not hold up a round that lacks it.
func (u *unit) receive(ctx context.Context, offer *berthv1.ReplicationOffer) (refusal error) {
	if !proto.Equal(u.spec, offer.GetSpec()) {
		if _, err := u.Core.WriteResource(ctx, u.r.Ref(), offer.GetSpec(), new(u.r.GetSpecRevision()), nil); err != nil {
			return err
		}
	}
	var ids []string
	for _, from := range offer.GetVolumes() {
		err := u.record(ctx, from)
		ids, refusal = append(ids, from.GetId()), cmp.Or(refusal, err)
	}
	if round := offer.GetRound(); round != nil && round.GetId() != u.status.GetCopyId() {
		if err := u.storeRound(ctx, offer); err != nil {
			return err
		}
	}
	_, removed := u.split(append(ids, idsOf(u.status.GetRound().GetParts())...))
	err := u.forget(ctx, removed)
	return cmp.Or(refusal, err)
}

// record creates or updates the record of a copy. It counts against the quota before the primary sends any data.
func (u *unit) record(ctx context.Context, from *berthv1.ReplicatedVolume) error {
	view, namespace, s := u.Store.View(), u.r.GetNamespace(), u.status
	if stored := volumerules.Find(view, namespace, from.GetName()); stored.GetState().GetId() == from.GetId() && stored.GetState().GetReplicationId() == s.GetId() {
		if berthv1.ImageGeneration(stored.GetState().GetHandle()) != from.GetGeneration() { // the round is in the previous image
			s.Round, s.CopyId, s.CopyTime = nil, "", nil
			if err := u.save(ctx, nil); err != nil {
				return err
			}
		}
		return u.edit(ctx, []*berthv1.Volume{stored}, func(v *berthv1.Volume) error {
			if v.GetSpec().GetEncrypted() != from.GetSpec().GetEncrypted() {
				return problem.New(problem.Conflict, "", "the encryption of volume %s cannot change", v.GetName())
			}
			v.Spec, v.State.Handle = from.GetSpec(), berthv1.GenerationHandle(from.GetGeneration())
			return nil
		})
	}
	v := volumerules.New(namespace, from.GetName(), from.GetId(), from.GetSpec(), nil)
	x := v.GetState()
	v.Status, x.Blank, x.Exact, x.Handle = berthv1.Volume_ready, false, from.GetExact(), berthv1.GenerationHandle(from.GetGeneration())
	if x.Replication, x.ReplicationId, x.Standby = u.r.GetName(), s.GetId(), true; from.GetOwned() {
		x.Vm, x.VmId = u.spec.GetVm(), s.GetSubjectId()
	}
	if volumerules.CheckUnknown(view, from.GetId()) != nil { // that error names another namespace
		return problem.New(problem.Conflict, "", "another volume, possibly in the recycle bin, has the ID of volume %s", v.GetName())
	}
	if err := volumerules.CheckChange(view, nil, v); err != nil {
		return err
	}
	images, err := u.Volumes.Mirror(ctx, []*berthv1.Volume{v}, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_inspect}, nil)
	if err != nil {
		return err
	} else if state := images[0].GetState(); state == berthv1.MirrorImage_writable || state == berthv1.MirrorImage_demoted {
		return problem.New(problem.Conflict, "", "the pool has other data with the ID of volume %s", v.GetName()).WithRemedy("adopt or delete that data")
	}
	return u.Volumes.Record(ctx, v, from.GetKey())
}

// storeRound makes the offered round the standby's copy, if Ceph has all of it.
func (u *unit) storeRound(ctx context.Context, offer *berthv1.ReplicationOffer) error {
	round := offer.GetRound()
	images, err := u.inspect(ctx, round)
	if err != nil || !received(images) {
		return err
	}
	all, _ := u.split(idsOf(round.GetParts()))
	err = u.edit(ctx, all, func(v *berthv1.Volume) error {
		id := v.GetState().GetId()
		part := round.GetParts()[slices.IndexFunc(round.GetParts(), func(p *berthv1.ReplicationPart) bool { return p.GetVolumeId() == id })]
		from := offer.GetVolumes()[slices.IndexFunc(offer.GetVolumes(), func(from *berthv1.ReplicatedVolume) bool { return from.GetId() == id })]
		// The round is a snapshot in the record, so that it can be cloned.
		v.State.SizeMib = part.GetSizeMib()
		v.State.Snapshots = append(slices.Clip(from.GetSnapshots()), &berthv1.VolumeSnapshot{Name: round.GetId(), CreateTime: round.GetTime(), SizeMib: part.GetSizeMib()})
		return nil
	})
	if err != nil {
		return err
	}
	s := u.status
	s.Round, s.CopyId, s.CopyTime, s.Released = round, round.GetId(), round.GetTime(), false
	s.Warnings = lacking(u.Store.View(), u.r.GetNamespace(), round)
	return u.save(ctx, nil)
}

// revive creates the VM of the stored round, if the replication is of a VM.
func (u *unit) revive(ctx context.Context, dryRun bool) ([]string, error) {
	if u.spec.GetVm() == "" {
		return nil, nil
	}
	return u.VMs.Revive(ctx, u.r.GetNamespace(), u.spec.GetVm(), u.status.GetRound(), dryRun)
}

// promote finishes a switchover or a failover whose role is stored.
func (u *unit) promote(ctx context.Context) (*berthv1.ReplicationResponse, error) {
	s := u.status
	all, others := u.split(idsOf(s.GetRound().GetParts()))
	isActive := func(v *berthv1.Volume) bool { return !v.GetState().GetStandby() }
	all, step := slices.DeleteFunc(all, isActive), berthv1.MirrorOrder_promote
	if s.GetBranch() {
		step = berthv1.MirrorOrder_branch
	}
	if err := u.order(ctx, step, all); err != nil {
		return nil, err
	}
	if err := u.edit(ctx, all, func(v *berthv1.Volume) error { activate(v, s.GetBranch()); return nil }); err != nil {
		return nil, err
	}
	if err := u.settleOthers(ctx, slices.DeleteFunc(others, isActive)); err != nil {
		return nil, err
	}
	resp, err := u.response(s.GetRound()), error(nil)
	if resp.Warnings, err = u.revive(ctx, false); err != nil {
		return nil, err
	}
	if s.GetBranch() || s.GetForced() {
		s.CopyId, s.CopyTime = "", nil
	}
	s.Role, s.Round, s.Branch, s.Released, s.Warnings = berthv1.RolePrimary, nil, false, false, nil
	return resp, u.save(ctx, nil)
}

// settleOthers handles the standby volumes that the round of a promotion lacks. It forgets the copies of disks that the
// peer has added since, and keeps this site's own data.
func (u *unit) settleOthers(ctx context.Context, all []*berthv1.Volume) error {
	images, err := u.Volumes.Mirror(ctx, all, &berthv1.MirrorOrder{Step: berthv1.MirrorOrder_inspect}, nil)
	for i := 0; err == nil && i < len(all); i++ {
		if one := all[i : i+1]; !isOwn(images[i]) {
			err = u.forget(ctx, one)
		} else if err = u.order(ctx, berthv1.MirrorOrder_promote, one); err == nil {
			err = u.edit(ctx, one, func(v *berthv1.Volume) error { activate(v, false); return nil })
		}
	}
	return err
}

// branchInstead changes a failover whose promotion has failed, such as because rbd-mirror has begun another copy or
// hangs, to one that branches. It reports whether that is possible.
func (u *unit) branchInstead(ctx context.Context) bool {
	s := u.status
	all, _ := u.split(idsOf(s.GetRound().GetParts()))
	if s.GetBranch() || slices.ContainsFunc(all, func(v *berthv1.Volume) bool { return !isStandby(v) }) {
		return false
	}
	if images, err := u.inspect(ctx, s.GetRound()); err != nil || !mayBranch(images) {
		return false
	}
	s.Branch, s.Forced = true, true
	return u.save(ctx, nil) == nil
}

// activate turns the record of a copy into that of a writable volume. A branch has no snapshots.
func activate(v *berthv1.Volume, branch bool) {
	x := v.GetState()
	if !x.GetStandby() {
		return
	}
	x.Standby, x.Outdated = false, x.GetSizeMib() < v.GetSpec().GetSizeMib()
	x.Snapshots = slices.DeleteFunc(x.Snapshots, func(s *berthv1.VolumeSnapshot) bool { return branch || berthv1.IsRound(volumerules.StoredName(s)) })
	if branch {
		x.Handle = berthv1.GenerationHandle(berthv1.ImageGeneration(x.GetHandle()) + 1)
	}
}
