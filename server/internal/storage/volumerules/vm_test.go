package volumerules

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmWith returns a VM of the job "db" whose disks are the named volumes.
func vmWith(t *testing.T, s State, volumes ...string) *VM {
	t.Helper()
	group, disks := &berthv1.Group{}, []any{}
	for _, name := range volumes {
		group.Volumes, disks = append(group.Volumes, &berthv1.VolumeRequest{Name: name}), append(disks, map[string]any{"name": name, "volume": name})
	}
	config, err := structpb.NewStruct(map[string]any{"disks": disks})
	if err != nil {
		t.Fatal(err)
	}
	group.Tasks = []*berthv1.Task{{Name: "vm", Driver: "qemu", Config: config}}
	return VMOf(s, &berthv1.Alloc{Namespace: "default", Job: "db"}, group, "vm")
}

func partOf(job string, volumes ...string) volumeEdit {
	return func(v *berthv1.Volume) {
		s := &berthv1.VMSnapshot{Id: "s.1", Job: job, Definition: []byte("secret")}
		for _, name := range volumes {
			s.Volumes = append(s.Volumes, &berthv1.VMSnapshotVolume{Disk: name, Volume: name, VolumeId: "id-" + name})
		}
		v.State.Snapshots = append(v.State.Snapshots, &berthv1.VolumeSnapshot{Name: "s", Id: s.GetId(), UsedMib: 1, Vm: s})
	}
}

func TestDescribeVMSnapshot(t *testing.T) {
	both := partOf("db", "root", "data")
	ownToo := func(v *berthv1.Volume) { v.State.Snapshots[0].Vm.OwnDisks = true }
	namesake := func(v *berthv1.Volume) { v.State.Id = "new" }
	for name, c := range map[string]struct {
		root, data        []volumeEdit
		disks             string
		warning, obstacle string
		reverted          int
	}{
		"unchanged":          {[]volumeEdit{both}, []volumeEdit{both}, "root data", "", "", 2},
		"added":              {[]volumeEdit{partOf("db", "root")}, nil, "root data", "disk data (volume data) is not in the snapshot", "", 1},
		"removed":            {[]volumeEdit{both}, []volumeEdit{both}, "root", "disk data (volume data) is no longer", "", 1},
		"replaced":           {[]volumeEdit{both}, []volumeEdit{namesake}, "root data", "disk data (volume data) has replaced the one in the snapshot", "", 1},
		"a part is gone":     {[]volumeEdit{both}, []volumeEdit{snapshot("s", 1)}, "root data", "", "disk data (volume data) no longer holds", 2},
		"own disks are gone": {[]volumeEdit{both, ownToo}, []volumeEdit{both}, "root data", "", "own disks", 2},
	} {
		vm := vmWith(t, world(volume("root", 1, c.root...), volume("data", 1, c.data...)), strings.Fields(c.disks)...)
		parts := vm.Snapshots()
		if len(parts) != 1 {
			t.Errorf("%s: the VM has the snapshots %v", name, parts)
			continue
		}
		s := vm.Describe(parts[0], nil)
		for _, pair := range [][2]string{{strings.Join(s.GetWarnings(), "; "), c.warning}, {s.GetObstacle(), c.obstacle}} {
			if got, want := pair[0], pair[1]; !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
		}
		if n := len(vm.Shared(parts[0].GetVm())); n != c.reverted || len(s.GetVolumes()) != n {
			t.Errorf("%s: a revert covers %d volumes and lists %v, want %d", name, n, s.GetVolumes(), c.reverted)
		}
	}
}

func TestDataDiskBringsNoSnapshotsOfAnotherJob(t *testing.T) {
	vm := vmWith(t, world(volume("root", 1), volume("data", 1, partOf("other", "its-root", "data"))), "root", "data")
	if got := vm.Snapshots(); len(got) > 0 {
		t.Errorf("the VM has the snapshots %v", got)
	}
}

func TestPublicOmitsDefinitions(t *testing.T) {
	v := volume("root", 1, partOf("db", "root"))
	if got := SnapshotOf(Public(v), "s").GetVm(); got.GetId() == "" || got.GetDefinition() != nil || SnapshotOf(v, "s").GetVm().GetDefinition() == nil {
		t.Errorf("the API shows %v of %v", got, v)
	}
}

func TestSnapshotsOfOneEntryShareTheQuota(t *testing.T) {
	a, b := volume("small/a", 30), volume("small/b", 30)
	s, next := world(a, b), volume("small/b", 30, snapshotting(30))
	wantError(t, "one", CheckChange(After(s, nil), b, next), "")
	wantError(t, "both", CheckChange(After(s, []*berthv1.Volume{volume("small/a", 30, snapshotting(30))}), b, next), "uses 90 MiB")
}

func TestUncopied(t *testing.T) {
	v := volume("v", 1, snapshot("copied", 1), snapshot("missing", 1), snapshot("next", 1), movingTo(LocalPool, "n1"))
	v.State.Move.Snapshots = []*berthv1.VolumeSnapshot{{Name: StoredName(SnapshotOf(v, "copied"))}}
	SnapshotOf(v, "missing").Missing = true
	if got := Uncopied(v); len(got) != 1 || got[0].GetName() != "next" {
		t.Errorf("the move has yet to copy %v", got)
	}
}

func TestDefinitionsAreStoredOnce(t *testing.T) {
	v := volume("root", 1)
	for _, name := range []string{"a1", "a2", "b1", "a3"} {
		partOf("db", "root")(v)
		s := SnapshotOf(v, "s")
		s.Name, s.Vm.Id, s.Vm.Definition = name, name, []byte(name[:1])
		PackDefinitions(v)
	}
	for _, step := range [][3]string{{"", "a,,b,a,", "a,a,b,a,"}, {"a1", "a,b,a,", "a,b,a,"}, {"b1", "a,,", "a,a,"}} {
		RemoveSnapshot(v, step[0])
		stored, read := "", ""
		for i, s := range vmWith(t, world(v), "root").Snapshots() {
			stored, read = stored+string(v.GetState().GetSnapshots()[i].GetVm().GetDefinition())+",", read+string(s.GetVm().GetDefinition())+","
		}
		if stored != step[1] || read != step[2] {
			t.Errorf("without %q: stored %q, read %q; want %q", step[0], stored, read, step[1:])
		}
	}
}
