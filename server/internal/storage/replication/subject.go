package replication

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/storage/volumes"
)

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
		case state.GetDirectory():
			return x, problem.New(problem.Unsupported, "", "volume %s is a directory, and only block volumes replicate", v.GetName())
		case state.GetPool() != x.pool:
			return x, problem.New(problem.Conflict, "", "volume %s is in storage pool %s, and not in %s", v.GetName(), state.GetPool(), x.pool).WithRemedy("move it")
		case state.GetVm() != "" && u.spec.GetVm() == "":
			return x, problem.New(problem.Conflict, "", "volume %s is a disk of vm %q", v.GetName(), state.GetVm()).WithRemedy("replicate the VM")
		case state.GetReplicationId() != "" && state.GetReplicationId() != u.status.GetId():
			return x, problem.New(problem.Conflict, "", "volume %s belongs to replication %q", v.GetName(), state.GetReplication())
		}
	}
	if x.id != cmp.Or(u.status.GetSubjectId(), x.id) {
		return x, problem.New(problem.Conflict, "", "%s has been replaced by another of that name", storagekind.ReplicationSubject(u.spec)).WithRemedy("delete the replication, and create it again")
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
	peer := storagekind.PoolMirror.Spec(view.Resource(storagekind.PoolMirror.Ref("", x.pool))).GetPeer()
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
