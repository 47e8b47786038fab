package volumerules

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func isShared(v *berthv1.Volume) { v.Spec.Shared = true }

func TestBindShared(t *testing.T) {
	silent := node("n1", down, func(n *berthv1.Node) { n.StoragePools[0].Fences = true })
	for _, c := range []struct {
		held, access string
		gang         bool
		n1           *berthv1.Node
		want         string
	}{
		{held: shared, access: shared},
		{held: shared, access: shared, gang: true},
		{held: shared, access: shared, n1: silent},
		{held: shared, access: readOnly},
		{held: single, access: readOnly},
		{held: readOnly, access: single},
		{held: shared, access: single, want: "in use by db.g[0] on n1"},
		{held: single, access: shared, want: "in use by db.g[0] on n1"},
		{held: single, access: single, n1: silent, want: "may still be written"}, // the pool's fence does not cover directories
		{held: readOnly, access: single, gang: true, want: "a gang cannot be the single writer"},
	} {
		holder := alloc("db", "n1", c.held)
		items := []any{holder, volume("data", 1, isShared, openBy(holder))}
		if c.n1 != nil {
			items = append(items, c.n1)
		}
		b := Bind(world(items...), &Claimant{
			Alloc: &berthv1.Alloc{Namespace: "default", Job: "db", Group: "g"}, Gang: c.gang, Now: epoch.Add(time.Hour), Silence: func(*berthv1.Node) time.Time { return epoch },
		}, &berthv1.VolumeRequest{Name: "data", Access: c.access})
		var err error
		if b.Err != nil {
			err = b.Err
		}
		if wantError(t, c.access+" after "+c.held, err, c.want); b.NodeID != "" || !b.Grant.GetShared() {
			t.Errorf("%s after %s: bound to node %q with the grant %v", c.access, c.held, b.NodeID, b.Grant)
		}
	}
}

func TestFencesWithASharedVolume(t *testing.T) {
	n1 := node("n1", func(n *berthv1.Node) { n.StoragePools[0].Fences = true })
	for access, want := range map[string]bool{shared: true, readOnly: true, single: false} {
		a := alloc("vm", "n1", single)
		a.Assignment.Volumes = append(a.Assignment.Volumes, &berthv1.VolumeGrant{Name: "files", Pool: "fast", Access: access, Shared: true})
		if got := Fences(world(n1), a); got != want {
			t.Errorf("a disk with a fence and a shared volume with %s access: got %t", access, got)
		}
	}
}

func TestCheckShared(t *testing.T) {
	rbd := declared(storagekind.StoragePool.Info, "fast", &berthv1.StoragePool{Rbd: &berthv1.RBDPool{}})
	stored := volume("data", 1, isShared)
	for _, c := range []struct {
		items  []any
		stored *berthv1.Volume
		edit   volumeEdit
		want   string
	}{
		{edit: isShared},
		{edit: on("n1"), want: "local cannot hold shared volumes"},
		{edit: isShared, items: []any{rbd}, want: "fast cannot hold shared volumes"},
		{edit: isShared, items: []any{level(3)}, want: "need feature level 4"},
		{edit: func(v *berthv1.Volume) { v.Spec.SizeMib = 501 }, want: "has 500 MiB left"},
		{edit: func(v *berthv1.Volume) { v.Spec.Encrypted = true }, want: "cannot be encrypted"},
		{stored: stored, edit: func(v *berthv1.Volume) { v.Spec.Iops = 1 }, want: "cannot have I/O limits"},
		{stored: stored, edit: func(v *berthv1.Volume) { v.Spec.Pool = "other" }, want: "cannot move"},
	} {
		wantError(t, c.want, CheckChange(world(c.items...), c.stored, volume("data", 1, isShared, c.edit)), c.want)
	}
}

func TestExcessCountsAgainstTheQuota(t *testing.T) {
	holding := func(size, used uint64) *berthv1.Volume {
		return volume("data", size, isShared, func(v *berthv1.Volume) { v.Namespace, v.State.OversizeMib = "small", used })
	}
	other := volume("other", 30, isShared, func(v *berthv1.Volume) { v.Namespace = "small" })
	stored := holding(10, 80)
	s := world(stored)
	if got := NamespaceMiB(s, "small"); got != 80 || !strings.Contains(SizeWarning(s, stored, 80), "read-only") || SizeWarning(s, holding(80, 80), 80) != "" {
		t.Errorf("the volume counts with %d MiB, and has the warning %q", got, SizeWarning(s, stored, 80))
	}
	wantError(t, "another volume", CheckChange(s, nil, other), "storage quota")
	wantError(t, "a larger measurement", CheckChange(s, stored, holding(10, 500)), "")
	wantError(t, "a growth within the quota", CheckChange(s, stored, holding(100, 80)), "")
	wantError(t, "a growth to an excess above the quota", CheckChange(world(holding(10, 500)), holding(10, 500), holding(500, 500)), "storage quota")
}

func TestSizeWarningNamesOldWriters(t *testing.T) {
	s := world(node("n1", func(n *berthv1.Node) { n.FeatureLevel = OversizeLevel - 1 }))
	v := volume("data", 1, isShared, openBy(alloc("a", "n1", shared)), openBy(alloc("b", "n1", shared)), openBy(alloc("a", "n2", shared)))
	v.State.OversizeMib = 2
	if got := SizeWarning(s, v, 2); !strings.HasSuffix(got, "not upgraded: n1") {
		t.Errorf("the warning is %q", got)
	}
}
