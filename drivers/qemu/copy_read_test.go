package qemu_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/agenttest"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// readDisks calls check for each disk with a function that reads one byte, and the offsets of its changes.
// Those are nil if the changes are unknown.
func (f *fixture) readDisks(t *drivers.Task, marks drivers.Marks, check func(disk string, at func(int64) byte, changed []int64)) {
	f.Helper()
	req := &drivers.ReadRequest{Dir: f.TempDir(), Series: "test", Track: func(*drivers.DiskView) drivers.Marks { return marks }}
	f.must(f.d.ReadDisks(f.ctx(), t.ID, req, func(instant *drivers.Instant) error {
		if len(instant.Disks) != 3 || len(instant.Files) != 1 {
			return fmt.Errorf("the instant has %d disks and the files %v", len(instant.Disks), instant.Files)
		}
		for _, view := range instant.Disks {
			data, err := view.Open(f.ctx())
			if err != nil {
				return err
			}
			var changed []int64
			if view.Changes != nil {
				changed = []int64{}
				f.must(view.Changes(func(offset, _ int64) error { changed = append(changed, offset); return nil }))
			}
			check(view.Disk, func(offset int64) byte {
				b := make([]byte, 512)
				_, err := data.ReadAt(b, offset)
				f.must(err)
				return b[0]
			}, changed)
			f.must(data.Close())
		}
		return nil
	}))
}

// A view of an own disk or a volume ignores later writes, and knows its changes until another process could
// have written to the disk.
func TestReadDisks(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(f.haltedVM(disk("root", nil), volumeDisk("plain"), volumeDisk("secret")))
	task.Volumes = []drivers.Volume{f.fileVolume("plain", 4), f.encryptedVolume("secret", 4)}
	f.start(task)
	for _, name := range []string{"root", "plain", "secret"} {
		f.writeAsGuest(task, name, 1<<20, 1)
	}
	f.readDisks(task, drivers.Marks{New: "a"}, func(disk string, at func(int64) byte, changed []int64) {
		if f.writeAsGuest(task, disk, 1<<20, 2); at(1<<20) != 1 || changed != nil {
			t.Errorf("the first view of %s has %d, and the changes %v", disk, at(1<<20), changed)
		}
	})
	f.readDisks(task, drivers.Marks{New: "b", Since: "a", Keep: []string{"a"}}, func(disk string, at func(int64) byte, changed []int64) {
		if at(1<<20) != 2 || !slices.Equal(changed, []int64{1 << 20}) {
			t.Errorf("the second view of %s has %d, and the changes %v", disk, at(1<<20), changed)
		}
	})
	f.must(f.d.SwitchVolume(f.ctx(), task.ID, f.fileVolume("plain", 4)))
	f.readDisks(task, drivers.Marks{New: "c", Since: "b"}, func(disk string, _ func(int64) byte, changed []int64) {
		if (changed == nil) != (disk == "plain") || len(changed) > 0 {
			t.Errorf("after the move of plain, %s has the changes %#v", disk, changed)
		}
	})
	replaced := false
	f.must(f.d.RestoreWith(f.ctx(), task.ID, nil, nil, func() error { replaced = countQEMUs(task) == 0; return nil }))
	f.readDisks(task, drivers.Marks{New: "d", Since: "c"}, func(disk string, _ func(int64) byte, changed []int64) {
		if !replaced || changed != nil && disk != "root" {
			t.Errorf("after a restore without QEMU (%v), %s has the changes %#v", replaced, disk, changed)
		}
	})
}

// A restore that is interrupted around its commit replaces the VM's own disks exactly if the volumes will follow.
func TestRestoreFollowsItsCommit(t *testing.T) {
	for _, committed := range []bool{false, true} {
		t.Run(fmt.Sprint("committed=", committed), func(t *testing.T) {
			f := setUp(t)
			config := f.haltedVM(disk("own", nil))
			task, dir := f.task(config), t.TempDir()
			f.start(task)
			f.reconfigure(task, config, func() { f.fill(task, 1, "own") })
			f.copy(task, dir, drivers.CopyRequest{})
			f.reconfigure(task, config, func() { f.fill(task, 2, "own") })

			crash, want := errors.New("crash"), 2
			commit := &drivers.Commit{File: filepath.Join(dir, "progress"), Suffix: "new"}
			f.must(os.WriteFile(commit.File, []byte("reverted old"), 0o600))
			commit.Write = func() error {
				if committed {
					want = 1
					f.must(os.WriteFile(commit.File, []byte("reverting new"), 0o600))
				}
				return crash
			}
			layers := []drivers.DiskLayers{{Disk: "own", Files: []string{filepath.Join(dir, "own.qcow2")}}}
			if err := f.d.RestoreWith(f.ctx(), task.ID, layers, commit, func() error { return nil }); !errors.Is(err, crash) {
				t.Fatalf("RestoreWith: %v", err)
			}
			f.reconfigure(task, config, func() {})
			f.wantPattern(diskDir(task), want, "own")
		})
	}
}

// The export of a snapshot has a volume as its pool has it, even if the volume has grown since.
func TestCopyVolumeSnapshot(t *testing.T) {
	f := setUp(t)
	task, saved := f.task(f.haltedVM(volumeDisk("root"))), f.fileVolume("root", 3)
	task.Volumes = []drivers.Volume{f.fileVolume("root", 4)}
	f.start(task)
	f.run("qemu-io", "-f", "raw", "-c", "write -P 1 512k 64k", saved.ID)
	dir := t.TempDir()
	copied := f.copy(task, dir, drivers.CopyRequest{Snapshot: "s", Volumes: &drivers.CopyVolumes{PreferOwn: true, Snapshots: map[string]func(func(string, int64) error) error{
		"root": func(read func(string, int64) error) error { return read(saved.ID, 2<<20) },
	}}})
	if len(copied.Files) != 1 || copied.Files[0].Size != 2<<20 {
		t.Errorf("the copy has the files %v", copied.Files)
	}
	f.wantPattern(dir, 1, "root")
}

// targetVM is a running VM with one volume of random data, and a backup target.
type targetVM struct {
	*fixture
	vm     *drivers.Task
	volume drivers.Volume
	keeper *agenttest.BackupKeeper
}

const targetVMName = "default/db.g[0]/vm"

func (f *fixture) targetVM(mib uint64) *targetVM {
	if _, err := exec.LookPath("restic"); err != nil {
		f.Skip("needs restic")
	}
	v := &targetVM{fixture: f, vm: f.task(f.haltedVM(volumeDisk("root"))), volume: f.fileVolume("root", mib)}
	file, err := os.OpenFile(v.volume.ID, os.O_WRONLY, 0)
	f.must(err)
	_, err = io.CopyN(file, rand.Reader, int64(mib<<20))
	f.must(errors.Join(err, file.Sync(), file.Close()))
	v.vm.Volumes = []drivers.Volume{v.volume}
	f.start(v.vm)
	v.keeper = (&agenttest.BackupKeeper{Temp: f.TempDir(), Cache: f.TempDir()}).
		At(&berthv1.BackupAccess{Target: &berthv1.BackupTarget{Location: f.TempDir()}, Credentials: map[string]string{"password": "p"}})
	return v
}

// backUp returns a new backup, and the bytes that it has read from the volume.
func (v *targetVM) backUp() (_ *berthv1.Backup, read uint64) {
	b, err := v.keeper.Make(v.Context(), &berthv1.BackupOrder{
		Request: &berthv1.BackupAllocRequest{}, Machine: targetVMName,
		Volumes: []*berthv1.BackupDisk{{Name: "root", Volume: "root", VolumeId: "root", Settings: &berthv1.VolumeSpec{}}},
	}, v.d, v.vm, func(step string, done, _ uint64) {
		if step == "uploading root" {
			read = done
		}
	})
	v.must(err)
	return b, read
}

// change overwrites every hundredth block of 64 KiB with random data, through the disk's device.
func (v *targetVM) change() {
	source, block := filepath.Join(v.TempDir(), "block"), make([]byte, 64<<10)
	v.must(errors.Join(os.WriteFile(source, nil, 0o600), os.Chmod(source, 0o644))) // QEMU reads it without root
	v.must(errors.Join(os.Chmod(filepath.Dir(source), 0o711), os.Chmod(filepath.Dir(filepath.Dir(source)), 0o711)))
	for offset := uint64(50 * len(block)); offset < v.volume.SizeMiB<<20; offset += uint64(100 * len(block)) {
		_, _ = rand.Read(block)
		v.must(os.WriteFile(source, block, 0o600))
		line, failure := fmt.Sprintf(`qemu-io -d /machine/peripheral/disk-root/virtio-backend "write -q -s %s %d 64k"`, source, offset), ""
		if v.monitor(v.vm, "human-monitor-command", map[string]string{"command-line": line}, &failure); strings.TrimSpace(failure) != "" {
			v.Fatal(failure)
		}
	}
}

func TestBackupAtTarget(t *testing.T) {
	v := setUp(t).targetVM(8)
	first, _ := v.backUp()
	v.change()
	second, read := v.backUp()
	if second.GetParent() != first.GetId() || read != 64<<10 {
		t.Errorf("the second backup read %d bytes: %v", read, second)
	}
	v.wantRestorable()
	_, disks, done, err := v.keeper.Layers(t.Context(), "", targetVMName, "", func(string, uint64, uint64) {})
	defer done()
	v.must(err)
	restored := filepath.Join(t.TempDir(), "raw")
	v.must(exec.Command("qemu-img", "convert", "-f", "qcow2", "-O", "raw", disks[0].Files[0], restored).Run())
	got, gotErr := os.ReadFile(restored)
	want, wantErr := os.ReadFile(v.volume.ID)
	if v.must(errors.Join(gotErr, wantErr)); !bytes.Equal(got, want) {
		t.Error("the restored disk differs")
	}
}

// wantRestorable checks that the newest backup has the content of the volume.
func (v *targetVM) wantRestorable() {
	volumes, err := v.keeper.Volumes(v.Context(), "", targetVMName, "")
	v.must(err)
	got := make([]byte, v.volume.SizeMiB<<20)
	v.must(volumes["root"].RestoreDisk(v.Context(), func(_ context.Context, _ string, _ int64, _ bool, next func() (int64, []byte, error)) error {
		for {
			offset, data, err := next()
			if errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			copy(got[offset:], data)
		}
	}, "", true))
	want, err := os.ReadFile(v.volume.ID)
	if v.must(err); !bytes.Equal(got, want) {
		v.Error("the restored volume differs")
	}
}

// BenchmarkBackupAfterChange compares a backup after a change of 1% with the full backup before it.
func BenchmarkBackupAfterChange(b *testing.B) {
	const mib = 4096
	for b.Loop() {
		v := setUp(b).targetVM(mib)
		began := time.Now()
		v.backUp()
		full := time.Since(began)
		v.change()
		began = time.Now()
		_, read := v.backUp()
		b.ReportMetric(time.Since(began).Seconds()/full.Seconds(), "x-full")
		b.ReportMetric(100*float64(read)/(mib<<20), "read-%")
	}
}

// A view reports its holes as they were at the instant, even if the guest has since discarded the data.
func TestReadDisksSkipsHoles(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM(volumeDisk("data")))
	task.Volumes = []drivers.Volume{f.fileVolume("data", 64)}
	f.start(task)
	f.writeAsGuest(task, "data", 8<<20, 1)
	req := &drivers.ReadRequest{Dir: f.TempDir(), Volume: "data", Track: func(*drivers.DiskView) drivers.Marks { return drivers.Marks{New: "a"} }}
	f.must(f.d.ReadDisks(f.ctx(), task.ID, req, func(instant *drivers.Instant) error {
		const discard = `qemu-io -d /machine/peripheral/disk-data/virtio-backend "write -z -u 8M 1M"`
		var failure string
		if f.monitor(task, "human-monitor-command", map[string]string{"command-line": discard}, &failure); failure != "" {
			return errors.New(failure)
		}
		data, err := instant.Disks[0].Open(f.ctx())
		f.must(err)
		defer data.Close()
		covered, total := false, int64(0)
		err = data.(interface {
			Allocated(func(offset, length int64) error) error
		}).Allocated(func(offset, length int64) error {
			covered, total = covered || offset <= 8<<20 && 8<<20 < offset+length, total+length
			return nil
		})
		if !covered || total > 8<<20 {
			t.Errorf("the ranges have %d bytes, and include the data: %v", total, covered)
		}
		return err
	}))
}

func TestReadDisksOmitsRecoveryDisk(t *testing.T) {
	f := setUp(t)
	recovery, volume := volumeDisk("recovery"), f.fileVolume("recovery", 4)
	recovery["read_only"], volume.ReadOnly = true, true
	task := f.task(f.haltedVM(volumeDisk("data"), recovery))
	task.Volumes = []drivers.Volume{f.fileVolume("data", 4), volume}
	f.start(task)
	req := &drivers.ReadRequest{Dir: f.TempDir(), Track: func(*drivers.DiskView) drivers.Marks { return drivers.Marks{New: "a"} }}
	f.must(f.d.ReadDisks(f.ctx(), task.ID, req, func(instant *drivers.Instant) error {
		var names []string
		for _, view := range instant.Disks {
			names = append(names, view.Disk)
		}
		if !slices.Equal(names, []string{"root", "data"}) {
			t.Errorf("the instant has the disks %v", names)
		}
		return nil
	}))
}
