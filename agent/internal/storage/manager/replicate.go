package manager

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/rbd"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxPause limits how long a round pauses a VM or freezes a filesystem.
const maxPause = time.Minute

// replicate performs a step of replication.
func (m *Manager) replicate(ctx context.Context, order *berthv1.VolumeOrder, stream Stream) (*berthv1.VolumeResult, error) {
	pool, o, result := order.GetAccess().GetPool(), order.GetReplication(), &berthv1.MirrorResult{}
	backend, err := m.backend(pool, false)
	if err != nil {
		return nil, err
	}
	b, ok := backend.(*rbd.Backend)
	if !ok || o.GetRound() != "" && !berthv1.IsRound(o.GetRound()) {
		return nil, problem.New(problem.Invalid, "", "pool %q is not an rbd pool, or the round is invalid", pool.GetName())
	}
	switch step := o.GetStep(); {
	case step == berthv1.MirrorOrder_prepare:
		result.Site, err = b.PrepareMirror(ctx, o.GetCreateUser())
	case step == berthv1.MirrorOrder_pair && o.GetPeer() == nil:
		err = b.Unpair(ctx)
	case step == berthv1.MirrorOrder_pair:
		err = b.Pair(ctx, o.GetPeer())
	case step == berthv1.MirrorOrder_run:
		err = m.do(ctx, "mirror/"+pool.GetName(), func() error {
			return b.RunMirror(ctx, o.GetPeer(), func() error { return stream.Send(&berthv1.FileChunk{}) })
		})
	default:
		result.Images, err = m.replicateImages(ctx, b, order)
	}
	return &berthv1.VolumeResult{Replication: result}, err
}

func (m *Manager) replicateImages(ctx context.Context, b *rbd.Backend, order *berthv1.VolumeOrder) ([]*berthv1.MirrorImage, error) {
	var members []*member
	for _, access := range order.GetVolumes() {
		v, err := m.resolve(access)
		if err != nil {
			return nil, err
		}
		members = append(members, &member{volume: v})
	}
	o, images := order.GetReplication(), make([]*berthv1.MirrorImage, len(members))
	if o.GetStep() == berthv1.MirrorOrder_take {
		return nil, m.takeRound(ctx, b, order, members)
	}
	return images, m.inParallel(members, func(x *member) (err error) {
		i := slices.Index(members, x)
		switch images[i] = (&berthv1.MirrorImage{}); o.GetStep() {
		case berthv1.MirrorOrder_inspect:
			images[i], err = b.InspectMirror(ctx, x.image, o.GetRound())
			return err
		case berthv1.MirrorOrder_resend:
			images[i], err = b.Resend(ctx, x.image, o.GetRound())
			return err
		case berthv1.MirrorOrder_promote, berthv1.MirrorOrder_demote:
			return b.SetPrimary(ctx, x.image, o.GetStep() == berthv1.MirrorOrder_promote)
		case berthv1.MirrorOrder_detach:
			return b.DisableMirror(ctx, x.image)
		case berthv1.MirrorOrder_branch:
			return m.do(ctx, x.key, func() error { return b.Branch(ctx, x.image, o.GetRound()) })
		case berthv1.MirrorOrder_discard:
			return m.do(ctx, x.key, func() error {
				if err := m.needDetached(ctx, x.volume); err != nil {
					return err
				}
				return b.Discard(ctx, x.image)
			})
		}
		return errUnsupported(order)
	})
}

// takeRound takes a round on all volumes, or leaves it on none.
func (m *Manager) takeRound(ctx context.Context, b *rbd.Backend, order *berthv1.VolumeOrder, members []*member) error {
	o := order.GetReplication()
	each := func(do func(storage.Image) error) error {
		return m.inParallel(members, func(x *member) error { return do(x.image) })
	}
	err := each(func(img storage.Image) error {
		if err := b.EnableMirror(ctx, img); err != nil {
			return err
		}
		if order.GetVm() == nil { // opening a volume finishes its revert
			if err := b.CheckReverted(ctx, img); err != nil {
				return err
			}
		}
		return b.PruneRounds(ctx, img, o.GetKeep())
	})
	if err != nil {
		return err
	}
	snapshot := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeoutCause(ctx, maxPause, problem.New(problem.Timeout, "", "Ceph has not taken the snapshots within %s", maxPause))
		defer cancel()
		return each(func(img storage.Image) error {
			_, err := b.Snapshot(ctx, img, o.GetRound())
			return err
		})
	}
	run := func() error { return m.atOneInstant(ctx, order, members, snapshot) }
	var keys []string
	for _, x := range members {
		keys = append(keys, x.key)
	}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) { // in the order of serveVM
		inner := run
		run = func() error { return m.do(ctx, key, inner) }
	}
	if err = run(); err == nil {
		err = each(func(img storage.Image) error { return b.SendSnapshots(ctx, img) })
	}
	if err != nil && ctx.Err() == nil { // otherwise a later round deletes it
		_ = each(func(img storage.Image) error { return b.DeleteSnapshot(ctx, img, storage.Snapshot{Name: o.GetRound()}) })
	}
	return err
}

// atOneInstant calls do while the order's VM is paused, or while its only volume is frozen. Several volumes without a VM
// are not in use. The caller holds their locks.
func (m *Manager) atOneInstant(ctx context.Context, order *berthv1.VolumeOrder, members []*member, do func(context.Context) error) error {
	op, round := order.GetVm(), order.GetReplication().GetRound()
	switch {
	case op == nil && len(members) == 1:
		return m.quiesced(ctx, members[0].volume, do)
	case op == nil:
		return do(ctx)
	}
	for _, x := range members {
		a, err := m.load(x.key)
		if err != nil {
			return err
		}
		if a == nil || !a.Ready || a.Lost != "" || a.Users[op.GetAllocId()].Alloc == "" {
			return problem.New(problem.Unavailable, "", "the VM does not have volume %s open", x.image.Label)
		}
	}
	d, id, err := m.vmOf(op)
	if err != nil {
		return err
	}
	request := &drivers.SnapshotRequest{Name: round, Consistent: op.GetSnapshot().GetConsistent()}
	_, err = d.SnapshotWith(ctx, id, request, &drivers.SnapshotVolumes{ID: round, Take: func(bool) error { return do(ctx) }})
	return retryUnknownVM(err)
}
