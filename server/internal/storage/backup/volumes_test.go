package backup

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestSources(t *testing.T) {
	b := &berthv1.Backup{
		Disks:  []*berthv1.BackupDisk{{Name: "root", Restore: "r@1"}, {Name: "data", Restore: "d@2"}},
		Extras: []*berthv1.BackupDisk{{Kind: "firmware", Restore: "s@3"}, {Kind: "state"}, {Name: "root@old", Kind: "snapshot"}},
	}
	got, err := sources(b, &berthv1.RestoreBackupVolumesRequest{Volumes: map[string]string{"data": "x"}, StateVolume: "y"})
	if err != nil || !maps.Equal(got, map[string]string{"x": "d@2", "y": "s@3"}) {
		t.Errorf("sources = %v, %v", got, err)
	}
	for _, c := range []struct {
		backup  *berthv1.Backup
		volumes map[string]string
		want    problem.Kind
	}{
		{b, nil, problem.Invalid},
		{b, map[string]string{"": "x"}, problem.Invalid},
		{b, map[string]string{"root": "x", "data": "x"}, problem.Invalid},
		{b, map[string]string{"root": "../x"}, problem.Invalid},
		{b, map[string]string{"root@old": "x"}, problem.NotFound},
		{&berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root"}}}, map[string]string{"root": "x"}, problem.Unsupported},
	} {
		if _, err := sources(c.backup, &berthv1.RestoreBackupVolumesRequest{Volumes: c.volumes}); !problem.Is(err, c.want) {
			t.Errorf("sources(%v): %v, want %s", c.volumes, err, c.want)
		}
	}
}

func TestRestoreOverwritesOnlyTheVolumesInTheBackup(t *testing.T) {
	b, vm := &berthv1.Backup{}, &volumerules.VM{Alloc: &berthv1.Alloc{}}
	for _, c := range []struct{ disk, volume, id, restore string }{
		{"renamed", "new-name", "renamed-id", ""},
		{"recovered", "recovered", "new-id-1", "recovered@1"},
		{"namesake", "namesake", "new-id-2", ""},
		{"swapped", "other", "new-id-3", "swapped@1"},
		{"added", "added", "added-id", ""},
	} {
		vm.Parts = append(vm.Parts, &berthv1.VMSnapshotVolume{Disk: c.disk})
		vm.Volumes = append(vm.Volumes, &berthv1.Volume{Name: c.volume, Spec: &berthv1.VolumeSpec{Restore: c.restore}, State: &berthv1.VolumeState{Id: c.id}})
		if c.disk != "added" {
			b.Disks = append(b.Disks, &berthv1.BackupDisk{Name: c.disk, Volume: c.disk, VolumeId: c.disk + "-id", Settings: &berthv1.VolumeSpec{}})
		}
	}
	view := state.New().View()
	parts, err := restoredVolumes(view, vm, b)
	if err != nil || !slices.Equal(parts, vm.Parts[:2]) || !slices.Equal(b.GetOmittedDisks(), []string{"namesake", "swapped", "added"}) {
		t.Errorf("overwrites %v and keeps %q: %v", parts, b.GetOmittedDisks(), err)
	}
	vm.Parts, vm.Volumes = vm.Parts[2:], vm.Volumes[2:]
	if _, err := restoredVolumes(view, vm, b); !problem.Is(err, problem.Conflict) {
		t.Errorf("without any volume of the backup: %v", err)
	}
}

func TestOmittedDisks(t *testing.T) {
	b := &berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root", Settings: &berthv1.VolumeSpec{}}, {Name: "own"}}}
	if got := omittedDisks(b, []*berthv1.BackupDisk{{Name: "root"}, {Name: "data"}, {}}); !slices.Equal(got, []string{"data"}) {
		t.Errorf("omitted disks = %q", got)
	}
}

func TestLatestBackups(t *testing.T) {
	const vm = "shop/db.vm[0]/vm"
	var l latestBackups
	requests, taken, key := 0, time.Now().Add(-time.Hour), repository{"shop", "default"}
	l.reset(func(repository) { requests++ })
	if first, again := l.awaits("shop", "default"), l.awaits("shop", "default"); !first || !again || requests != 1 {
		t.Errorf("the backups count as listed, or were requested %d times", requests)
	}
	earlier := []*berthv1.StoredBackup{{Kind: kindVM, Name: "db.vm[0]/vm", CreateTime: timestamppb.New(taken.Add(-time.Minute))}}
	l.noteBackup(vm, nil, taken, &berthv1.Backup{}, nil)
	l.noteListing(key, earlier, true) // it began before that backup
	l.noteBackup(vm, nil, time.Now(), nil, errors.New("no space"))
	if b := l.get(vm, taken); !b.newest.Equal(taken) || b.fault == "" || l.awaits("shop", "default") {
		t.Errorf("after a failure, the status is %v", b)
	}
	if b := l.get(vm, time.Now().Add(time.Minute)); !b.newest.IsZero() || b.fault != "" {
		t.Errorf("a later namesake has the status %v", b)
	}
}

func TestBackupRecordsAddressesOfVM(t *testing.T) {
	store, status := state.New(), &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.VMStatus{Addresses: []string{"10.1.0.7"}})}
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: "vm", Namespace: "shop", Name: "db", Status: status})
	})
	r := ownerOf(store.View(), &berthv1.Job{Namespace: "shop", Name: "db", Owner: "vm/db"})
	if got := resource.Details(r, &berthv1.VMStatus{}).GetAddresses(); !slices.Equal(got, []string{"10.1.0.7"}) {
		t.Errorf("the backup has the addresses %q", got)
	}
}

func TestRestoreOfSingleDisks(t *testing.T) {
	perInstance := &berthv1.VolumeRequest{Name: "adopted", Source: "adopted", PerInstance: &berthv1.VolumeSpec{}}
	b, vm := &berthv1.Backup{}, &volumerules.VM{Alloc: &berthv1.Alloc{}, Group: &berthv1.Group{Volumes: []*berthv1.VolumeRequest{perInstance}}}
	for _, disk := range []string{"root", "data", "namesake", "adopted", "attached", ""} {
		f := &berthv1.BackupDisk{Name: disk, VolumeId: disk + "-id", Settings: &berthv1.VolumeSpec{}}
		v := &berthv1.Volume{Name: disk, State: &berthv1.VolumeState{Id: disk + "-id"}}
		switch disk {
		case "namesake":
			v.State.Id = "other-id"
		case "adopted":
			f.Settings, v.Name = nil, volumerules.GrantOf(perInstance, "", 0).GetName()
		case "attached": // an unrelated volume has taken the place of a disk of the VM's own
			f.Settings = nil
		}
		if vm.Parts, vm.Volumes = append(vm.Parts, &berthv1.VMSnapshotVolume{Disk: disk}), append(vm.Volumes, v); disk != "" {
			b.Disks = append(b.Disks, f)
		} else {
			b.Extras = append(b.Extras, f)
		}
	}
	view := state.New().View()
	parts, err := selectedVolumes(view, vm, b, []string{"adopted", "data", "data"})
	if err != nil || !slices.Equal(parts, []*berthv1.VMSnapshotVolume{vm.Parts[1], vm.Parts[3]}) || !slices.Equal(b.GetOmittedDisks(), []string{"root", "namesake", "attached"}) {
		t.Errorf("overwrites %v and keeps %q: %v", parts, b.GetOmittedDisks(), err)
	}
	for disk, want := range map[string]problem.Kind{"": problem.NotFound, "other": problem.NotFound, "namesake": problem.Conflict, "attached": problem.Conflict} {
		if _, err := selectedVolumes(view, vm, b, []string{"root", disk}); !problem.Is(err, want) {
			t.Errorf("disk %q: %v, want %s", disk, err, want)
		}
	}

	for _, i := range []int{0, 1, 5} {
		vm.Volumes[i].State.Restore = &berthv1.RestoreStatus{Phase: berthv1.RestoreStatus_incomplete}
	}
	if _, err := selectedVolumes(view, vm, b, []string{"data"}); err == nil || problem.From(err).Remedy != "use -disk data,root" {
		t.Errorf("one of several incomplete disks: %v", err)
	}
	if parts, err := selectedVolumes(view, vm, b, []string{"data", "root"}); !slices.Equal(parts, []*berthv1.VMSnapshotVolume{vm.Parts[0], vm.Parts[1], vm.Parts[5]}) {
		t.Errorf("the incomplete disks and state volume: overwrites %v: %v", parts, err)
	}
}

func TestRestoreOfOwnDisks(t *testing.T) {
	task := &berthv1.Task{Name: "t", Driver: "qemu", Config: resource.Encode(&berthv1.QemuConfig{
		Image: "debian", Disks: []*berthv1.QemuDisk{{Name: "adopted", SizeMib: 1}, {Name: "added", SizeMib: 1}},
	})}
	vm := &volumerules.VM{Task: task, Group: &berthv1.Group{Tasks: []*berthv1.Task{task}}}
	b := &berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root"}, {Name: "adopted", Settings: &berthv1.VolumeSpec{}}, {Name: "volume", Settings: &berthv1.VolumeSpec{}}}}
	if err := checkOwnDisks(vm, b, []string{"root"}); err != nil {
		t.Error(err)
	}
	for disk, want := range map[string]problem.Kind{"added": problem.NotFound, "adopted": problem.Conflict, "volume": problem.Invalid} {
		if err := checkOwnDisks(vm, b, []string{"root", disk}); !problem.Is(err, want) {
			t.Errorf("disk %q: %v, want %s", disk, err, want)
		}
	}
}

func TestNewestMatch(t *testing.T) {
	all := []*berthv1.Backup{{Id: "1"}, {Id: "2"}, {Id: "3", OtherVm: true}, {Id: "4", Foreign: true}}
	for id, want := range map[string]string{"": "2", "1": "1", "3": "3", "5": ""} {
		if got := newestMatch(all, id).GetId(); got != want {
			t.Errorf("newestMatch(%q) = %q, want %q", id, got, want)
		}
	}
}
