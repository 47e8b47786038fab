package qemu_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// A snapshot covers own disks, volumes and TPM state, and a revert keeps a disk that was added since.
func TestSnapshotWithVolumes(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM(disk("own", nil), volumeDisk("data")))
	data, saved := f.fileVolume("data", 4), f.fileVolume("data", 4)
	task.Volumes = []drivers.Volume{data}
	f.start(task)
	keys := filepath.Join(diskDir(task), "tpm", "tpm2-00.permall")
	f.must(os.MkdirAll(filepath.Dir(keys), 0o700))
	write := func(pattern int) {
		f.writeAsGuest(task, "own", 0, pattern)
		f.writeAsGuest(task, "data", 0, pattern)
		f.must(os.WriteFile(keys, []byte{byte(pattern)}, 0o600))
	}
	take := func(failure error) error {
		_, err := f.d.SnapshotWith(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "s"}, &drivers.SnapshotVolumes{
			ID: "s.1", Copies: []drivers.Volume{saved}, Take: func(copied bool) error {
				if !copied {
					t.Error("the running VM has not filled the copy")
				}
				return failure
			},
		})
		return err
	}
	if err := take(errors.New("the pool is full")); err == nil {
		t.Fatal("the snapshot succeeded without its volumes")
	}
	if list, err := f.d.Snapshots(f.ctx(), task.ID); err != nil || len(list) > 0 {
		t.Fatalf("a failure has left %v: %v", list, err)
	}
	f.must(take(nil))
	write(1)
	f.must(take(nil)) // a repeated order
	write(2)
	f.wantPatterns(saved, map[int]int{0: 1})

	task, err := f.update(task, f.haltedVM(disk("own", nil), volumeDisk("data"), disk("added", nil)), 1000, 96)
	f.must(err)
	f.writeAsGuest(task, "added", 0, 3)
	f.monitor(task, "stop", nil, nil) // flushes the write
	if err := f.d.Revert(f.ctx(), task.ID, "s"); !problem.Is(err, problem.Conflict) {
		t.Errorf("a revert without the volumes: %v", err)
	}
	f.must(f.d.RevertWith(f.ctx(), task.ID, "s", true, drivers.Devices{}, nil, func() error {
		if n := countQEMUs(task); n > 0 {
			t.Errorf("%d processes run during the revert", n)
		}
		return os.Rename(saved.ID, data.ID)
	}))
	f.wantPatterns(data, map[int]int{0: 1})
	for name, read := range map[string]string{"own": "read -P 1 0 4k", "added": "read -P 3 0 4k"} {
		path, format := diskFile(diskDir(task), name)
		f.run("qemu-io", "-r", "-U", "-f", format, "-c", read, path)
	}
	if got, err := os.ReadFile(keys); string(got) != "\x01" {
		t.Errorf("the TPM state is %q: %v", got, err)
	}
}

// The guest never sees the disks that a revert removes, so it need not release them.
func TestRevertBootsWithoutRemovedDevices(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM(volumeDisk("data"), volumeDisk("added")))
	task.Volumes = []drivers.Volume{f.fileVolume("data", 4), f.fileVolume("added", 4)}
	f.start(task)
	f.must(f.d.RevertWith(f.ctx(), task.ID, "s", false, drivers.Devices{Disks: []string{"added"}}, nil, func() error { return nil }))
	var devices []struct{ Name string }
	f.monitor(task, "qom-list", map[string]any{"path": "/machine/peripheral"}, &devices)
	for name, want := range map[string]bool{"disk-data": true, "disk-added": false} {
		if slices.Contains(devices, struct{ Name string }{name}) != want {
			t.Errorf("%s among %v: want %v", name, devices, want)
		}
	}
	_, err := f.update(task, f.haltedVM(volumeDisk("data")), 1000, 96)
	f.must(err)
}
