package volumes

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestOversizeVolumeIsRestricted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailover()
		f.setNode("n1", func(n *berthv1.Node) { n.Status, n.FeatureLevel = berthv1.Node_ready, volumerules.OversizeLevel })
		stored := func() *berthv1.Volume { return volumerules.Find(f.store.View(), "default", "data") }
		edit := func(change func(*berthv1.Volume)) {
			v := proto.CloneOf(stored())
			change(v)
			f.write(func(tx *state.Tx) { tx.PutVolume(v); tx.SetFeatureLevel(volumerules.OversizeLevel) })
		}
		edit(func(v *berthv1.Volume) { v.Spec.Shared, v.Spec.SizeMib = true, 16 })
		var used uint64
		var sent string
		f.cfg.Open = func(_ context.Context, node string, o *berthv1.StreamOrder) (Stream, error) {
			if order := o.GetVolume(); order.GetAction() == berthv1.VolumeOrder_restrict {
				sent += node + map[bool]string{true: " read-only", false: " writable"}[storagekind.Oversize(order.GetAccess().GetVolume())]
			}
			return &answered{frames: []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Volume{Volume: &berthv1.VolumeResult{UsedMib: used}}}}}, nil
		}
		measure := func(mib uint64, want string) {
			t.Helper()
			used, sent = mib, ""
			if f.Stat(t.Context(), stored()); sent != want {
				t.Errorf("after measuring %d MiB, the orders are %q, want %q", mib, sent, want)
			}
		}
		measure(16, "")
		measure(17, "n1 read-only")
		measure(0, "n1 read-only") // unknown
		claim := volumerules.Claim{Alloc: f.store.View().Alloc(f.next), Access: berthv1.AccessShared}
		if reason := obstacle(f.store.View(), stored(), claim); !strings.Contains(reason, "exceeds its size") || contentMiB(stored(), "") != 17 {
			t.Errorf("a new writer waits because the volume %q, and a clone needs %d MiB", reason, contentMiB(stored(), ""))
		}
		measure(3, "n1 writable")
		measure(3, "")
		edit(func(v *berthv1.Volume) { v.State.Handle = map[string]string{storagekind.QuotaHandle: "true"} })
		measure(17, "") // CephFS refuses the writes, and still allows deletions
	})
}

func TestFilesAreDeletedOnAnUpgradedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFailover()
		f.setNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_ready })
		v := proto.CloneOf(volumerules.Find(f.store.View(), "default", "data"))
		v.Spec.Shared, v.Status = true, berthv1.Volume_ready
		f.write(func(tx *state.Tx) { tx.PutVolume(v) })
		var sent string
		f.cfg.Open = func(_ context.Context, node string, _ *berthv1.StreamOrder) (Stream, error) {
			sent += node
			return &answered{frames: []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Volume{Volume: &berthv1.VolumeResult{}}}}}, nil
		}
		if _, err := f.DeleteFiles(t.Context(), v, []string{"file"}); !problem.Is(err, problem.Unsupported) {
			t.Errorf("without an upgraded node: %v", err)
		}
		f.setNode("n3", func(n *berthv1.Node) { n.FeatureLevel = volumerules.OversizeLevel })
		if _, err := f.DeleteFiles(t.Context(), v, []string{"file"}); err != nil || sent != "n3" {
			t.Errorf("the order went to %q, want n3: %v", sent, err)
		}
	})
}
