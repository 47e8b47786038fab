package storagetest

import (
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The cases in this file move a disk of 10 MiB into the pool, with a snapshot "small" of 4 MiB and a snapshot "large".

// replaySource returns that disk in the local pool, and the content of its snapshots.
func (f *fixture) replaySource(encrypted bool) (d *disk, small, large []byte) {
	spec := &berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Image: "base", Encrypted: encrypted}
	d = &disk{f.servers.Volume(&berthv1.PoolAccess{Name: "local"}, spec), f, testImages{}.content()}
	f.Do(berthv1.VolumeOrder_create, d.VolumeAccess, "")
	f.Do(berthv1.VolumeOrder_snapshot, d.VolumeAccess, "small")
	small = d.want
	d.grow(10)
	d.write(6<<20, 1)
	f.Do(berthv1.VolumeOrder_snapshot, d.VolumeAccess, "large")
	large = d.want
	d.write(6<<20, 0) // a transfer omits the zeros that replace the snapshot's data
	d.write(9<<20, 2)
	return d, small, large
}

// replay sends the orders of an offline move, each twice, as after a change of the leader.
func (f *fixture) replay(from, to *berthv1.VolumeAccess) error {
	state := to.Volume.State
	for _, s := range append(from.Volume.State.Snapshots, &berthv1.VolumeSnapshot{SizeMib: state.GetSizeMib()}) {
		sent, copied := &recording{}, &berthv1.VolumeSnapshot{Name: s.GetName(), SizeMib: s.GetSizeMib()}
		_, err := f.Serve(f.t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_send, Access: from, Name: s.GetName()}, sent)
		must(f.t, err)
		if to.Volume.Spec.SizeMib = s.GetSizeMib(); s.GetName() != "" {
			state.Snapshots = append(state.Snapshots, copied)
		}
		for range 2 {
			result, err := f.Serve(f.t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_overwrite, Access: to, Name: s.GetName()}, &recording{sent.chunks})
			if err != nil {
				return err
			}
			state.Handle, copied.Handle = result.GetHandle(), result.GetSnapshot().GetHandle()
		}
	}
	return nil
}

func testReplayedContent(t *testing.T, f *fixture, encrypted bool) {
	source, small, large := f.replaySource(encrypted)
	d := source.sibling(10)
	must(t, f.replay(source.VolumeAccess, d.VolumeAccess))
	d.check("a move with snapshots")
	f.Do(berthv1.VolumeOrder_revert, d.VolumeAccess, "large")
	d.want = large
	d.check("a revert to the newer snapshot")
	f.Do(berthv1.VolumeOrder_revert, d.VolumeAccess, "small")
	d.want, d.Volume.State.SizeMib = small, 4
	d.grow(10)
	d.check("a revert to the older snapshot")
}

// Replay runs only the case ContentReplayed.
func Replay(t *testing.T, p Pool) {
	testReplayedContent(t, &fixture{NewNode(t, &Servers{}, testImages{}), p}, false)
}

// ReplayRefused checks that the move into an empty pool fails for lack of space, and that the destruction of its
// copy frees the pool.
func ReplayRefused(t *testing.T, p Pool, reason string) {
	f := &fixture{NewNode(t, &Servers{}, testImages{}), p}
	source, _, _ := f.replaySource(false)
	to := source.sibling(10).VolumeAccess
	if err := f.replay(source.VolumeAccess, to); !problem.Is(err, problem.Exhausted) || !strings.Contains(err.Error(), reason) {
		t.Fatalf("the move returned %v, want the reason %q", err, reason)
	}
	to.Volume.State.Handle, to.Volume.State.Snapshots = nil, nil // the servers may have recorded neither
	f.Do(berthv1.VolumeOrder_destroy, to, "")
	if pool := f.Do(berthv1.VolumeOrder_probe, to, ""); pool.GetUsedMib() > 0 || pool.GetSizeMib() == 0 {
		t.Errorf("after the cancelled move, the pool reports %v", pool)
	}
	source.check("a cancelled move")
}
