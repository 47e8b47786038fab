package qemu_test

import (
	"archive/tar"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

func (f *fixture) copy(t *drivers.Task, among string, req drivers.CopyRequest) *drivers.Copy {
	f.Helper()
	req.Dir = filepath.Join(among, req.Mark)
	if err := os.MkdirAll(req.Dir, 0o755); err != nil {
		f.Fatal(err)
	}
	result, err := f.d.Copy(f.ctx(), t.ID, &req, nil)
	if err != nil {
		f.Fatalf("Copy: %v", err)
	}
	return result
}

// boots reads the guest's boot counter from a disk copy.
func (f *fixture) boots(path string) string { return f.read(path, "/boots") }

// read reads a file from the file system in a disk copy.
func (f *fixture) read(path, file string) string {
	f.Helper()
	raw := filepath.Join(f.TempDir(), "raw")
	if out, err := exec.Command("qemu-img", "convert", "-O", "raw", path, raw).CombinedOutput(); err != nil {
		f.Fatalf("qemu-img: %v %s", err, out)
	}
	out, err := exec.Command("debugfs", "-R", "cat "+file, raw).Output()
	if err != nil {
		f.Fatalf("debugfs: %v", err)
	}
	return strings.TrimSpace(string(out))
}

func (f *fixture) checkImage(path string) {
	f.Helper()
	if out, err := exec.Command("qemu-img", "check", path).CombinedOutput(); err != nil {
		f.Errorf("qemu-img check: %v %s", err, out)
	}
}

// Incremental copies continue across an agent crash and a VM restart. The chain restarts after
// QEMU is killed or the disks are reverted.
func TestIncrementalCopies(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task, among := f.bootCounterTask(), t.TempDir()
	f.start(task)
	f.awaitConsole(task, "boot 1 of /dev/vda")
	full := f.copy(task, among, drivers.CopyRequest{Mark: "1"})
	if len(full.Files) != 2 || full.Files[0].Disk != "data" || full.Files[0].Size != 16<<20 || full.Since != "" {
		t.Fatalf("the first copy: %+v", full)
	}
	f.act(task, drivers.ActionReset)
	f.awaitConsole(task, "boot 2 of /dev/vda")
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), task, nil); err != nil {
		t.Fatal(err)
	}
	if more := f.copy(task, among, drivers.CopyRequest{Mark: "2", Since: "1"}); more.Since != "1" {
		t.Errorf("the second copy is not incremental: %s", more.Reason)
	}
	first, second := filepath.Join(among, "1", "data.qcow2"), filepath.Join(among, "2", "data.qcow2")
	f.checkImage(first)
	f.checkImage(second)
	if one, two := f.boots(first), f.boots(second); one != "1" || two != "2" {
		t.Errorf("the copies record %s and %s boots, want 1 and 2", one, two)
	}
	joined := filepath.Join(among, "joined.qcow2")
	if err := f.d.JoinDisk(f.ctx(), []string{first, second}, joined); err != nil || f.boots(joined) != "2" {
		t.Errorf("the joined copy: %v", err)
	}

	f.snapshot(task, drivers.SnapshotRequest{Name: "s"})
	if err := f.d.Revert(f.ctx(), task.ID, "s"); err != nil {
		t.Fatalf("Revert of disks that were copied: %v", err)
	}
	if next := f.copy(task, among, drivers.CopyRequest{Mark: "3", Since: "2"}); next.Since != "" || next.Reason == "" {
		t.Errorf("a copy is incremental although the disks were replaced: %+v", next)
	}

	f.waitUntil("boot 3", func() bool { return strings.Contains(output(task), "boot 3 of /dev/vda") })
	if err := f.d.RestoreDisks(f.ctx(), task.ID, []drivers.DiskLayers{{Disk: "data", Files: []string{first}}}); err != nil {
		t.Fatalf("RestoreDisks: %v", err)
	}
	f.waitUntil("boot 2 again", func() bool { return strings.Count(output(task), "boot 2 of /dev/vda") == 2 })
	if got := f.names(task); got != "" {
		t.Errorf("the new disks have the snapshots %q", got)
	}
}

// A copy stays within the memory reserved for the VM's disks, or the VM would be OOM-killed.
func TestCopyMemoryIsBounded(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.With(qemutest.Machine(f.g, "dd if=/dev/urandom of=/dev/vda bs=1M count=60"), drivertest.Config{
		"disk": []any{block{"name": "data", "size": 64}},
	}))
	proc := filepath.Join("/proc", strconv.Itoa(f.start(task).PID))
	f.awaitConsole(task, "60+0 records out")
	if err := os.WriteFile(filepath.Join(proc, "clear_refs"), []byte("5"), 0); err != nil { // reset the peak
		t.Skipf("this kernel cannot reset a process's peak RSS: %v", err)
	}
	peak := func() (kib int) {
		status, err := os.ReadFile(filepath.Join(proc, "status"))
		if err != nil {
			t.Fatal(err)
		}
		_, after, _ := strings.Cut(string(status), "VmHWM:")
		_, _ = fmt.Sscan(after, &kib)
		return kib
	}
	before := peak()
	f.copy(task, t.TempDir(), drivers.CopyRequest{Mark: "1"})
	grown := peak() - before
	t.Logf("QEMU grew by %d KiB", grown)
	if before == 0 || grown > 24<<10 {
		t.Errorf("QEMU grew from %d by %d KiB", before, grown)
	}
}

// Dirty bitmaps survive a guest's clean shutdown.
func TestCopySinceShutdown(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task, among := f.bootCounterTask(), t.TempDir()
	timeouts := []time.Duration{testTimeout, 0, 0} // a clean shutdown, then kills
	for i, since := range []string{"", "0", "1"} {
		f.start(task)
		f.waitUntil("another boot", func() bool { return strings.Count(output(task), "of /dev/vda") > i })
		result := f.copy(task, among, drivers.CopyRequest{Mark: string(rune('0' + i)), Since: since})
		if want := map[int]string{1: "0"}[i]; result.Since != want {
			t.Errorf("copy %d is based on %q (%s), want %q", i, result.Since, result.Reason, want)
		}
		err := f.d.Stop(f.ctx(), task.ID, "", timeouts[i])
		if err != nil {
			t.Fatal(err)
		}
		if err := f.d.Remove(f.ctx(), task, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// A copy interrupted by an agent crash is cleaned up, and the next copy succeeds.
func TestInterruptedCopy(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task, among := f.bootCounterTask(), t.TempDir()
	f.start(task)
	f.awaitConsole(task, "boot 1")
	f.copy(task, among, drivers.CopyRequest{Mark: "1"})
	left := f.abandonCopy(task, filepath.Join(among, "left.qcow2"))
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), task, nil); err != nil {
		t.Fatal(err)
	}
	f.waitUntil("the interrupted copy to be cleaned up", func() bool { return !left() })
	if next := f.copy(task, among, drivers.CopyRequest{Mark: "3", Since: "1"}); next.Since != "1" {
		t.Errorf("the next copy is not incremental: %s", next.Reason)
	}
}

func TestCopyOfSnapshotWithLaterDisk(t *testing.T) {
	f := setUp(t)
	task, saved := f.task(f.haltedVM(volumeDisk("root"), volumeDisk("later"))), f.fileVolume("root", 3)
	task.Volumes = []drivers.Volume{f.fileVolume("root", 4), f.fileVolume("later", 4)}
	f.start(task)
	req := drivers.CopyRequest{Snapshot: "s", ReadOnly: true, Volumes: &drivers.CopyVolumes{Snapshots: map[string]func(func(string, int64) error) error{
		"root": func(read func(string, int64) error) error { return read(saved.ID, 2<<20) },
	}}}
	if files := f.copy(task, t.TempDir(), req).Files; len(files) != 1 || files[0].Disk != "root" {
		t.Errorf("a template has the files %v", files)
	}
	req.Dir, req.Disk, req.ReadOnly = t.TempDir(), "later", false
	if _, err := f.d.Copy(f.ctx(), task.ID, &req, nil); !problem.Is(err, problem.Conflict) {
		t.Errorf("the export of the later disk: %v", err)
	}
}

func TestCopyFormats(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.bootCounterTask()
	f.start(task)
	f.awaitConsole(task, "boot 1 of /dev/vda")
	f.snapshot(task, drivers.SnapshotRequest{Name: "s"})
	f.act(task, drivers.ActionReset)
	f.awaitConsole(task, "boot 2 of /dev/vda")
	among := t.TempDir()
	for mark, req := range map[string]drivers.CopyRequest{
		"raw": {Format: "raw", Disk: "data"}, "snapshot": {Snapshot: "s", Disk: "data"}, "ova": {Format: "ova"},
	} {
		req.Mark = mark
		result := f.copy(task, among, req)
		dir := filepath.Join(among, mark)
		switch mark {
		case "raw":
			if n := f.boots(filepath.Join(dir, "data.raw")); n != "2" {
				t.Errorf("the raw copy records %s boots", n)
			}
		case "snapshot":
			if n := f.boots(filepath.Join(dir, "data.qcow2")); n != "1" {
				t.Errorf("the copy of the snapshot records %s boots", n)
			}
		case "ova":
			f.ova(dir, result.Files)
		}
	}
	if _, err := f.d.Copy(f.ctx(), task.ID, &drivers.CopyRequest{Dir: among, Consistent: true}, nil); !problem.Is(err, problem.Unavailable) {
		t.Errorf("consistent copy without a guest agent: %v", err)
	}
}

// abandonCopy starts a copy and abandons it, as a crashing agent would. The returned function
// reports whether QEMU still has any of it.
func (f *fixture) abandonCopy(t *drivers.Task, path string) (left func() bool) {
	f.Helper()
	if out, err := exec.Command("qemu-img", "create", "-q", "-f", "qcow2", path, "16M").CombinedOutput(); err != nil {
		f.Fatalf("qemu-img: %v %s", err, out)
	}
	f.d.Close() // the monitor serves one client at a time
	mon, err := qmp.Dial(f.ctx(), t.Dirs.State, machine.QMPSocket)
	if err != nil {
		f.Fatal(err)
	}
	defer mon.Close()
	run := func(command string, args map[string]any) {
		f.Helper()
		if err := mon.Run(f.ctx(), command, args, nil); err != nil {
			f.Fatal(err)
		}
	}
	target, err := os.OpenFile(path, os.O_RDWR, 0) // QEMU has left root, and cannot open it
	if err != nil {
		f.Fatal(err)
	}
	defer target.Close()
	if err := mon.RunWithFile(f.ctx(), "add-fd", map[string]any{"fdset-id": 100}, target, nil); err != nil {
		f.Fatal(err)
	}
	run("blockdev-add", map[string]any{"node-name": "berth-copy.0", "driver": "qcow2", "file": map[string]any{"driver": "file", "filename": "/dev/fdset/100"}})
	run("block-dirty-bitmap-add", map[string]any{"node": "disk-data", "name": "berth-2", "persistent": true})
	run("blockdev-backup", map[string]any{
		"job-id": "berth-copy.2.0", "device": "disk-data", "target": "berth-copy.0", "sync": "full", "auto-dismiss": false, "speed": 1 << 16,
	})
	return func() bool {
		out, err := exec.Command("qemu-img", "info", path).CombinedOutput() // fails while QEMU has the file open
		f.Logf("%v %s", err, out)
		return err != nil
	}
}

// ova archives an exported VM with two disks and checks that it can be imported.
func (f *fixture) ova(dir string, files []drivers.DiskFile) {
	f.Helper()
	if len(files) != 4 || !strings.HasSuffix(files[0].File, ".ovf") || !strings.HasSuffix(files[1].File, ".mf") {
		f.Fatalf("the members of the OVA: %+v", files)
	}
	path := filepath.Join(f.TempDir(), "x.ova")
	to, err := os.Create(path)
	if err != nil {
		f.Fatal(err)
	}
	w := tar.NewWriter(to)
	for _, member := range files {
		b, err := os.ReadFile(filepath.Join(dir, member.File))
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: member.File, Size: int64(len(b)), Mode: 0o644})
		}
		if err == nil {
			_, err = w.Write(b)
		}
		if err != nil {
			f.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		f.Fatal(err)
	}
	size, err := to.Seek(0, 2)
	if err != nil {
		f.Fatal(err)
	}
	disks, err := diskimage.Unpack(to, size, func() (*os.File, error) { return os.CreateTemp(f.TempDir(), "") })
	if err != nil || len(disks) != 2 {
		f.Fatalf("Unpack returned %d disks, %v", len(disks), err)
	}
	for i, d := range disks {
		_ = d.File.Close()
		if want := files[2+i].Size; d.Info.Format != diskimage.VMDK || uint64(d.Info.VirtualSize) != want {
			f.Errorf("disk %d is %+v, want a VMDK of %d bytes", i, d.Info, want)
		}
	}
}
