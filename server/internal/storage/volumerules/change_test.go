package volumerules

import (
	"maps"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCheckChange(t *testing.T) {
	tenant := []any{
		&berthv1.Namespace{Name: "tenant", DefaultQuota: &berthv1.Quota{}},
		declared(securitykind.Limits.Info, "tenant", &berthv1.Limits{MaxSharePercent: new(uint32(10))}),
	}
	moved := node("n1", retains("small", 60))
	moved.RetainedDisks[0].CopiedTo = "successor"
	for _, c := range []struct {
		name         string
		others       []any
		stored, next *berthv1.Volume
		want         string
	}{
		{"fits the quota exactly", nil, nil, volume("small/v", 100), ""},
		{"exceeds the quota", nil, nil, volume("small/v", 101), "storage quota"},
		{"missing namespace", nil, nil, volume("none/v", 1), "not found"},
		{"taken name", []any{volume("v", 1)}, nil, volume("v", 1), "already exists"},
		{"name of a deleted volume", []any{volume("v", 1, deleted)}, nil, volume("v", 1, func(v *berthv1.Volume) { v.State.Id = "new" }), ""},
		{"adopts a known ID", []any{volume("small/v", 1)}, nil, volume("v", 1), "is the ID of volume v"},
		{"renamed to a taken name", []any{volume("w", 1)}, volume("v", 1), volume("v", 1, func(v *berthv1.Volume) { v.Name = "w" }), "already exists"},
		{"only growth counts", nil, volume("small/v", 60), volume("small/v", 100), ""},

		{"snapshot within the quota", nil, volume("small/v", 60), volume("small/v", 60, snapshotting(40)), ""},
		{"snapshot over the quota", nil, volume("small/v", 60, snapshot("s", 30)), volume("small/v", 60, snapshot("s", 30), snapshotting(11)), "uses 90 MiB"},
		{"snapshot over the pool", []any{volume("w", 300)}, volume("v", 150), volume("v", 150, snapshotting(51)), "has 50 MiB left"},
		{"temporary copy over the quota", nil, volume("small/v", 60), volume("small/v", 60, copying(41)), ""},
		{"temporary copy over the quota at level 4", []any{level(4)}, volume("small/v", 60), volume("small/v", 60, copying(41)), "storage quota"},
		{"temporary copy over the pool", nil, volume("v", 300), volume("v", 300, copying(201)), "has 200 MiB left"},
		{"a measured snapshot is always recorded", nil, volume("small/v", 100, snapshotting(1)), volume("small/v", 100, snapshot("s", 90)), ""},
		{"over the quota, a volume can be deleted", nil, volume("small/v", 100, snapshot("s", 90)), volume("small/v", 100, snapshot("s", 90), deleted), ""},
		{"others' snapshots fill the pool", []any{volume("w", 200, snapshot("s", 200), copying(50))}, nil, volume("v", 51), "has 50 MiB left"},
		{"the bin keeps its snapshots", []any{volume("small/w", 40, snapshot("s", 40), deleted)}, nil, volume("small/v", 21), "uses 80 MiB"},

		{"retained disks use the quota", []any{node("n1", retains("small", 60))}, nil, volume("small/v", 41), "uses 60 MiB"},
		{"not those of others", []any{node("n1", retains("default", 60))}, nil, volume("small/v", 100), ""},
		{"nor those on a silent node", []any{node("n1", retains("small", 60), down)}, nil, volume("small/v", 100), ""},
		{"nor an outdated copy", []any{moved}, nil, volume("small/v", 100), ""},
		{"nor a predecessor's", []any{node("n1", retains("small", 60)), &berthv1.DeletedNamespace{Name: "small", DeleteTime: timestamppb.New(epoch)}}, nil, volume("small/v", 100), ""},
		{"nor in the log of level 3", []any{level(3), node("n1", retains("small", 60))}, nil, volume("small/v", 100), ""},
		{"retained disks use the node's disk", []any{node("n1", retains("small", 600))}, nil, volume("v", 401, on("n1")), "on node n1 has 400 MiB left"},

		{"a move needs space at its destination", []any{volume("w", 950, on("n2"))}, volume("v", 100), volume("v", 100, movingTo(LocalPool, "n2")), "on node n2 has 50 MiB"},
		{"but no quota", nil, volume("small/v", 100), volume("small/v", 100, movingTo(LocalPool, "n2")), ""},
		{"overcommitted pool", []any{declared(storagekind.StoragePool.Info, "fast", &berthv1.StoragePool{OvercommitPercent: 200})}, nil, volume("v", 1000), ""},
		{"pool of another namespace", []any{declared(storagekind.StoragePool.Info, "fast", &berthv1.StoragePool{Namespaces: []string{"small"}})}, nil, volume("v", 1), "may not use"},

		{"within the default share", tenant, nil, volume("tenant/v", 50), ""},
		{"snapshot over the default share", tenant, volume("tenant/v", 30, snapshot("s", 15)), volume("tenant/v", 30, snapshot("s", 15), snapshotting(6)), "uses 45 MiB of its default quota"},
		{"retained disks use the share", append(tenant[:2:2], node("n2", retains("tenant", 150))), nil, volume("tenant/v", 51, on("n1")), "uses 150 MiB of its default quota"},
	} {
		items := c.others
		if c.stored != nil {
			items = append(items[:len(items):len(items)], c.stored)
		}
		wantError(t, c.name, CheckChange(world(items...), c.stored, c.next), c.want)
	}
}

func TestProvisioned(t *testing.T) {
	view := world(volume("a", 10, snapshot("s", 5), snapshotting(3), copying(2)), volume("b", 100, on("n1"), copying(7), movingTo(LocalPool, "n2")), volume("c", 1, deleted))
	check := func(s State, want map[Place]uint64) {
		t.Helper()
		got := map[Place]uint64{}
		for place := range want {
			got[place] = s.ProvisionedMiB(place.Pool, place.NodeID)
		}
		if !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	check(view, map[Place]uint64{{"fast", ""}: 21, {LocalPool, "n1"}: 107, {LocalPool, "n2"}: 100})
	check(After(view, []*berthv1.Volume{volume("a", 30), volume("b", 200, on("n2"))}), map[Place]uint64{{"fast", ""}: 31, {LocalPool, "n1"}: 0, {LocalPool, "n2"}: 200})
}

func TestStored(t *testing.T) {
	v := volume("v", 1)
	renamed := volume("v", 1, func(v *berthv1.Volume) { v.Name = "w" })
	namesake := volume("v", 1, func(v *berthv1.Volume) { v.State.Id = "other" })
	for name, c := range map[string]struct {
		items []any
		want  string
	}{
		"live":                 {[]any{v}, "v"},
		"deleted":              {[]any{volume("v", 1, deleted), namesake}, "v~id-v"},
		"renamed":              {[]any{renamed, namesake}, "w"},
		"destroyed":            {[]any{namesake}, ""},
		"in another namespace": {[]any{volume("small/v", 1)}, ""},
	} {
		if got := Stored(world(c.items...), v).GetName(); got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}

func TestInheritFromClone(t *testing.T) {
	s := world(volume("v", 10, snapshot("old", 1), snapshot("gone", 0), func(v *berthv1.Volume) {
		v.Spec.SizeMib, v.State.Snapshots[1].Missing = 20, true
	}))
	for _, c := range []struct {
		spec *berthv1.VolumeSpec
		mib  uint64
		want string
	}{
		{&berthv1.VolumeSpec{Clone: "v"}, 20, ""},
		{&berthv1.VolumeSpec{Clone: "v@old"}, 10, ""},
		{&berthv1.VolumeSpec{Clone: "w"}, 0, "does not exist"},
		{&berthv1.VolumeSpec{Clone: "v@new"}, 0, "has no snapshot"},
		{&berthv1.VolumeSpec{Clone: "v@gone"}, 0, "no longer in its pool"},
		{&berthv1.VolumeSpec{Clone: "v", SizeMib: 19}, 19, "cannot be smaller"},
		{&berthv1.VolumeSpec{Clone: "v", Pool: LocalPool}, 20, "pool of its source"},
		{&berthv1.VolumeSpec{Clone: "v", Content: Disk}, 20, "is a filesystem"},
		{&berthv1.VolumeSpec{Clone: "v", Encrypted: true}, 20, "is not encrypted"},
	} {
		_, err := InheritFromClone(s, "default", c.spec)
		if wantError(t, c.spec.String(), err, c.want); c.spec.GetSizeMib() != c.mib {
			t.Errorf("%v: want %d MiB", c.spec, c.mib)
		}
	}
}

func TestImmovable(t *testing.T) {
	for want, v := range map[string]*berthv1.Volume{
		"":                   volume("v", 1, copying(1)),
		"lose its snapshots": volume("v", 1, snapshot("s", 1)),
		"operation snapshot": volume("v", 1, snapshotting(1)),
		"is being moved":     volume("v", 1, movingTo(LocalPool, "n1")),
		"is creating":        volume("v", 1, func(v *berthv1.Volume) { v.Status = berthv1.Volume_creating }),
	} {
		var err error
		if p := Immovable(world(level(3)), v); p != nil {
			err = p
		}
		wantError(t, want, err, want)
	}
}

func TestCheckResource(t *testing.T) {
	ceph := func(pool string, monitors ...string) *berthv1.StoragePool {
		return &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Pool: pool, Monitors: monitors}}
	}
	pool := declared(storagekind.StoragePool.Info, "fast", ceph("rbd", "a", "b"))
	for _, c := range []struct {
		name   string
		holder *berthv1.Volume
		next   *berthv1.StoragePool
		want   string
	}{
		{"one monitor replaced", volume("v", 1), ceph("rbd", "b", "c"), ""},
		{"all monitors replaced", volume("v", 1), ceph("rbd", "c"), "pointed at other storage"},
		{"another Ceph pool", volume("v", 1), ceph("other", "a"), "pointed at other storage"},
		{"deleted with a volume in the bin", volume("v", 1, deleted), nil, "cannot be deleted"},
		{"deleted during a move into it", volume("v", 1, on("n1"), movingTo("fast", "")), nil, "cannot be deleted"},
		{"deleted when empty", volume("v", 1, on("n1")), nil, ""},
	} {
		change := &berthv1.ResourceChanged{Ref: storagekind.StoragePool.Ref("", "fast"), Change: &berthv1.ResourceChanged_Delete{Delete: true}}
		if c.next != nil {
			change.Change = &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(c.next)}}
		}
		wantError(t, c.name, CheckResource(world(pool, c.holder), change), c.want)
	}
}

func TestContentWarning(t *testing.T) {
	encrypted := func(image, clone string, revision uint64) volumeEdit {
		return func(v *berthv1.Volume) {
			v.Spec.Encrypted, v.Spec.Image, v.Spec.Clone, v.CreateRevision = true, image, clone, revision
		}
	}
	exact := func(v *berthv1.Volume) { v.State.Exact = true }
	sound, suspect := volume("source", 1, encrypted("", "", 1)), volume("source", 1, encrypted("debian", "", 1))
	clone := volume("v", 1, encrypted("", "source@s", 2))
	for _, c := range []struct {
		name   string
		v      *berthv1.Volume
		others []any
		want   bool
	}{
		{"plain, from an image", volume("v", 1, func(v *berthv1.Volume) { v.Spec.Image = "debian" }), nil, false},
		{"created empty", sound, nil, false},
		{"from an image", suspect, nil, true},
		{"from an image, exactly", volume("v", 1, encrypted("debian", "", 1), exact), nil, false},
		{"clone of a sound volume", clone, []any{sound}, false},
		{"clone of a suspect volume", clone, []any{suspect}, true},
		{"clone of a deleted volume", clone, nil, true},
		{"clone of an earlier namesake", clone, []any{volume("source", 1, encrypted("", "", 3))}, true},
		{"clone that a LUN pool has copied", clone, []any{sound, declared(storagekind.StoragePool.Info, "fast", &berthv1.StoragePool{Lun: &berthv1.LUNPool{}})}, true},
	} {
		if got := ContentWarning(world(c.others...), c.v); (got != "") != c.want {
			t.Errorf("%s: got %q", c.name, got)
		}
	}
}
