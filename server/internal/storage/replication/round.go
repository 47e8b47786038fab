package replication

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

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

// reverting reports whether a revert or a restore may have replaced only part of a volume.
func reverting(v *berthv1.Volume) bool {
	op := v.GetState().GetOperation()
	return op.GetAction() == berthv1.VolumeOperation_revert || v.GetState().GetRestore().Incomplete()
}

func (u *unit) checkMirror() error {
	if mirror := u.Store.View().Resource(storagekind.PoolMirror.Ref("", u.status.GetPool())); !mirror.Ready() {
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
		busy, incomplete := volumerules.Busy(before[at]), volumerules.Incomplete(before[at])
		return controllers.Waiting(cmp.Or(busy, incomplete).Reason)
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
