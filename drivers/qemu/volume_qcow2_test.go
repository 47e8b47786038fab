package qemu_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/problem"
)

// overlayVolume creates a qcow2 volume of 4 MiB whose base starts with the pattern 9. Its ID is the image's path.
func (f *fixture) overlayVolume(name string) drivers.Volume {
	path := filepath.Join(f.TempDir(), name)
	f.run("qemu-img", "create", "-q", "-f", "qcow2", path+".base", "1M")
	f.run("qemu-io", "-f", "qcow2", "-c", "write -P 9 0 1M", path+".base")
	f.run("qemu-img", "create", "-q", "-f", "qcow2", "-b", path+".base", "-F", "qcow2", path, "4M")
	return drivers.Volume{Name: name, ID: path, SizeMiB: 4, Blockdev: fmt.Sprintf(`{"driver":"qcow2","file":{"driver":"file","filename":%q},"backing":
		{"driver":"qcow2","read-only":true,"backing":null,"file":{"driver":"file","read-only":true,"filename":%q}}}`, path, path+".base")}
}

// snapshotHas reports whether an internal snapshot exists, and starts with a pattern.
func (f *fixture) snapshotHas(v drivers.Volume, tag string, pattern int) bool {
	raw := f.fileVolume("raw", 1)
	return exec.Command("qemu-img", "convert", "-U", "-f", "qcow2", "-l", "snapshot.name="+tag, v.ID, raw.ID).Run() == nil && f.hasPattern(raw, 0, pattern)
}

func TestQcow2Volume(t *testing.T) {
	f := setUp(t)
	noAgent := drivertest.Config{"guest_agent": false} // each snapshot would wait for it
	task, data := f.task(qemutest.With(f.haltedVM(), noAgent)), f.overlayVolume("data")
	f.start(task)
	task.Volumes = []drivers.Volume{data}
	task, err := f.update(task, qemutest.With(f.haltedVM(volumeDisk("data")), noAgent), 1000, 96)
	f.must(err)
	f.must(f.d.SnapshotVolume(f.ctx(), task.ID, data, "berth-base"))
	f.writeAsGuest(task, "data", 0, 1)
	f.must(f.d.SnapshotVolume(f.ctx(), task.ID, data, "berth-base")) // a repeated order
	data.SizeMiB = 8
	f.must(f.d.UpdateVolume(f.ctx(), task.ID, data))
	f.writeAsGuest(task, "data", 7<<20, 2)

	taken := make(chan error, 1)
	read := &drivers.ReadRequest{Dir: f.TempDir(), Volume: "data", Series: "s", Track: func(*drivers.DiskView) drivers.Marks { return drivers.Marks{New: "1"} }}
	f.must(f.d.ReadDisks(f.ctx(), task.ID, read, func(instant *drivers.Instant) error {
		go func() { taken <- f.d.SnapshotVolume(f.ctx(), task.ID, data, "berth-later") }() // QEMU would refuse it during the backup
		disk, err := instant.Disks[0].Open(f.ctx())
		if err != nil {
			return err
		}
		defer disk.Close()
		content := make([]byte, 8192)
		if _, err := disk.ReadAt(content, 0); err != nil || content[0] != 1 || content[4096] != 9 {
			t.Errorf("the backup has %d and %d: %v", content[0], content[4096], err)
		}
		return nil
	}))
	f.must(<-taken)
	if !f.snapshotHas(data, "berth-base", 9) || !f.snapshotHas(data, "berth-later", 1) {
		t.Error("a snapshot has other data")
	}
	for range 2 {
		f.must(f.d.DeleteVolumeSnapshot(f.ctx(), task.ID, data, "berth-base"))
	}
	if f.snapshotHas(data, "berth-base", 9) {
		t.Error("the snapshot was not deleted")
	}
}

// The memory is that of the instant of the VM's own disk, a qcow2 volume and a copied volume.
func TestSnapshotWithVolumesAndMemory(t *testing.T) {
	f := setUp(t)
	disks := func(more ...block) []block {
		return append([]block{disk("own", nil), volumeDisk("data"), volumeDisk("raw")}, more...)
	}
	task := f.task(f.haltedVM(disks()...))
	data, raw, copied, memory := f.overlayVolume("data"), f.fileVolume("raw", 4), f.fileVolume("raw", 4), filepath.Join(f.TempDir(), "memory")
	task.Volumes = []drivers.Volume{data, raw}
	f.start(task)
	// The scratch register of the serial port stands for the guest's state.
	hmp := func(line string) (out string) {
		f.monitor(task, "human-monitor-command", map[string]string{"command-line": line}, &out)
		return out
	}
	write := func(pattern int) {
		for _, name := range []string{"own", "data", "raw"} {
			f.writeAsGuest(task, name, 0, pattern)
		}
		hmp(fmt.Sprintf("o /b 0x3ff %d", pattern))
	}
	take := func(file string) error {
		_, err := f.d.SnapshotWith(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "s"}, &drivers.SnapshotVolumes{
			ID: "s.1", Copies: []drivers.Volume{copied}, Qcow2: []string{"data"}, Tag: "berth-s.1", MemoryFile: file, Take: func(bool) error { return nil },
		})
		return err
	}
	if err := take(memory + ".missing"); err == nil {
		t.Fatal("the snapshot succeeded without its memory")
	}
	f.must(f.d.DeleteVolumeSnapshot(f.ctx(), task.ID, data, "berth-s.1"))
	write(1)
	saved := hmp("i /b 0x3ff")
	f.must(os.WriteFile(memory, nil, 0o600))
	f.must(take(memory))
	write(2)

	resume := func(removed drivers.Devices) error {
		return f.d.ResumeWith(f.ctx(), task.ID, "s", memory, true, removed, nil, func() error {
			f.run("qemu-img", "snapshot", "-a", "berth-s.1", data.ID)
			return os.Rename(copied.ID, raw.ID)
		})
	}
	task, err := f.update(task, f.haltedVM(disks(disk("added", nil))...), 1000, 96)
	f.must(err)
	if err := resume(drivers.Devices{}); !problem.Is(err, problem.Conflict) || hmp("i /b 0x3ff") == saved {
		t.Fatalf("a revert with other hardware: %v", err)
	}
	f.must(resume(drivers.Devices{Disks: []string{"added"}}))
	if got := hmp("i /b 0x3ff"); got != saved {
		t.Errorf("the VM has %q instead of %q", got, saved)
	}
	f.wantPatterns(data, map[int]int{0: 1, 4096: 9})
	f.wantPatterns(raw, map[int]int{0: 1})
	path, format := diskFile(diskDir(task), "own")
	f.run("qemu-io", "-r", "-U", "-f", format, "-c", "read -P 1 0 4k", path)

	// Only the start after an interrupted revert reports that the VM boots.
	task.Config = f.task(f.haltedVM(disks()...)).Config
	f.restart(task)
	f.wantBootEvent(task, false)
	if f.d.ResumeWith(f.ctx(), task.ID, "s", memory, true, drivers.Devices{}, nil, func() error { return context.Canceled }) == nil {
		t.Fatal("the revert succeeded without its volumes")
	}
	for _, want := range []bool{true, false} {
		f.restart(task)
		f.wantBootEvent(task, want)
	}
}

// wantBootEvent checks whether a VM's first observer learns that it boots instead of resuming.
func (f *fixture) wantBootEvent(t *drivers.Task, want bool) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.ctx())
	defer cancel()
	var events string
	_ = f.d.Observe(ctx, t.ID, func(c drivers.Condition) {
		if events += c.Event; c.State == "running" {
			cancel()
		}
	})
	if strings.Contains(events, "snapshot s was interrupted") != want {
		f.Errorf("the events are %q", events)
	}
}
