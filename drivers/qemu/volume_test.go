package qemu_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

// fileVolume creates a volume in a file. Its ID is the file's path.
func (f *fixture) fileVolume(name string, mib uint64) drivers.Volume {
	path := filepath.Join(f.TempDir(), name)
	f.must(errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, int64(mib<<20))))
	return drivers.Volume{Name: name, ID: path, SizeMiB: mib, Blockdev: fmt.Sprintf(`{"driver":"raw","file":{"driver":"file","filename":%q}}`, path)}
}

func (f *fixture) encryptedVolume(name string, mib uint64) drivers.Volume {
	v := f.fileVolume(name, mib)
	v.Secrets = map[string]string{"key": v.ID + ".key"}
	f.must(os.WriteFile(v.Secrets["key"], []byte("secret of "+v.ID), 0o600))
	f.waitUntil("qemu-img to measure the CPU", func() bool { // fails if its timer is too coarse
		return exec.Command("qemu-img", "create", "-q", "--object", "secret,id=key,file="+v.Secrets["key"],
			"-f", "luks", "-o", "key-secret=key,iter-time=10", v.ID, fmt.Sprint(mib<<20)).Run() == nil
	})
	v.Blockdev = strings.Replace(v.Blockdev, `"raw"`, `"luks","key-secret":"key"`, 1)
	return v
}

// monitor runs a command on the operator's monitor of a VM.
func (f *fixture) monitor(t *drivers.Task, command string, args, result any) {
	f.Helper()
	mon, err := qmp.Dial(f.ctx(), t.Dirs.State, machine.SpareQMPSocket)
	f.must(err)
	defer mon.Close()
	f.must(mon.Run(f.ctx(), command, args, result))
}

// writeAsGuest fills 4 KiB of a disk with a byte, through the disk's device.
func (f *fixture) writeAsGuest(t *drivers.Task, disk string, offset, pattern int) {
	f.Helper()
	line := fmt.Sprintf(`qemu-io -d /machine/peripheral/disk-%s/virtio-backend "write -P %d %d 4k"`, disk, pattern, offset)
	var failure string
	if f.monitor(t, "human-monitor-command", map[string]string{"command-line": line}, &failure); failure != "" {
		f.Fatal(failure)
	}
}

func (f *fixture) hasPattern(v drivers.Volume, offset, pattern int) bool {
	unlocked := strings.Replace(v.Blockdev, `"filename"`, `"locking":"off","filename"`, 1)
	args := []string{"-r", "-U", "-c", fmt.Sprintf("read -P %d %d 4k", pattern, offset), "json:" + unlocked}
	for id, file := range v.Secrets {
		args = append(args, "--object", "secret,id="+id+",file="+file)
	}
	return exec.Command("qemu-io", args...).Run() == nil
}

func (f *fixture) wantPatterns(v drivers.Volume, patterns map[int]int) {
	f.Helper()
	for offset, pattern := range patterns {
		if !f.hasPattern(v, offset, pattern) {
			f.Errorf("%s does not have pattern %d at %d", v.ID, pattern, offset)
		}
	}
}

func volumeDisk(name string) block { return block{"name": name, "volume": name} }

// A blank root volume gets the image, and keeps its content afterwards. Operations on the VM's own
// disks leave it alone.
func TestRootVolume(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM(volumeDisk("root")))
	root := f.encryptedVolume("root", 4)
	root.Blank = true
	task.Volumes = []drivers.Volume{root}
	f.start(task)
	f.writeAsGuest(task, "root", 512<<10, 7)
	_, snapshotErr := f.d.Snapshot(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "a"})
	_, copyErr := f.d.Copy(f.ctx(), task.ID, &drivers.CopyRequest{Dir: t.TempDir()}, nil)
	for _, err := range []error{snapshotErr, copyErr} {
		if !problem.Is(err, problem.Unsupported) || !strings.Contains(err.Error(), `volume "root"`) {
			t.Errorf("got %v, want a refusal that names the volume", err)
		}
	}
	f.must(f.d.Remove(f.ctx(), task, nil))
	task.Volumes[0].Blank = false
	f.start(task)
	f.wantPatterns(root, map[int]int{512 << 10: 7, 256 << 10: 0})
	// Only the image's program reacts to the power button.
	f.must(f.d.Stop(f.ctx(), task.ID, "", testTimeout))
	if exit := f.wait(task); !exit.OK() {
		t.Errorf("exited with %+v", exit)
	}
}

// An unprivileged QEMU attaches a volume, changes it and moves it, and loses no write.
func TestVolumeMove(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(f.haltedVM())
	h := f.start(task)
	from, cancelled, to := f.encryptedVolume("data", 4), f.fileVolume("data", 8), f.encryptedVolume("data", 8)
	task.Volumes = []drivers.Volume{from}
	task, err := f.update(task, f.haltedVM(volumeDisk("data")), 1000, 96)
	f.must(err)
	from.SizeMiB, from.IOPS = 8, 5000
	f.must(f.d.UpdateVolume(f.ctx(), task.ID, from))
	var limits map[string]int
	f.monitor(task, "qom-get", map[string]string{"path": "/objects/limit-disk-data", "property": "limits"}, &limits)
	if limits["iops-total"] != 5000 {
		t.Errorf("the limits are %v", limits)
	}
	f.writeAsGuest(task, "data", 6<<20, 1)

	f.must(f.d.MirrorVolume(f.ctx(), task.ID, cancelled))
	f.must(f.d.SwitchVolume(f.ctx(), task.ID, from))
	f.writeAsGuest(task, "data", 0, 2)
	f.wantPatterns(cancelled, map[int]int{6 << 20: 1})
	if f.hasPattern(cancelled, 0, 2) {
		t.Error("the cancelled mirror got a write")
	}

	f.must(f.d.MirrorVolume(f.ctx(), task.ID, to))
	f.writeAsGuest(task, "data", 1<<20, 3)
	f.wantPatterns(to, map[int]int{1 << 20: 3})
	f.restartAgent()
	f.must(f.d.Recover(f.ctx(), task, h))
	f.must(f.d.SwitchVolume(f.ctx(), task.ID, to))
	f.must(f.d.SwitchVolume(f.ctx(), task.ID, to))
	f.must(f.d.Update(f.ctx(), task)) // an outdated task does not move the volume back
	f.act(task, drivers.ActionSuspend)
	f.act(task, drivers.ActionResume)
	f.writeAsGuest(task, "data", 1<<20, 4)
	f.wantPatterns(from, map[int]int{6 << 20: 1, 0: 2, 1 << 20: 3})
	f.wantPatterns(to, map[int]int{6 << 20: 1, 0: 2, 1 << 20: 4})

	if _, err := f.d.Snapshot(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "a", Memory: true}); !problem.Is(err, problem.Unsupported) {
		t.Errorf("a snapshot with memory: %v", err)
	}
	f.snapshot(task, drivers.SnapshotRequest{Name: "a"})
	f.writeAsGuest(task, "data", 1<<20, 5)
	f.must(f.d.Revert(f.ctx(), task.ID, "a"))
	f.wantPatterns(to, map[int]int{1 << 20: 5})
}

// A live migration copies a local volume, and only hands over a shared one.
func TestMigrateVolumes(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	config := f.haltedVM(volumeDisk("local"), volumeDisk("shared"))
	from, to := f.task(config), dest.task(config)
	shared := f.fileVolume("shared", 1024)
	shared.Shared = true
	from.Volumes, to.Volumes = []drivers.Volume{f.fileVolume("local", 4), shared}, []drivers.Volume{f.fileVolume("local", 4), shared}
	f.start(from)
	f.writeAsGuest(from, "local", 0, 1)
	f.writeAsGuest(from, "shared", 0, 2)
	var last drivers.MoveProgress
	f.must(f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), func(p drivers.MoveProgress) { last = p }))
	if last.TotalBytes >= 1<<30 {
		t.Errorf("the migration copied %d MiB", last.TotalBytes>>20)
	}
	_, err := dest.d.Start(f.ctx(), to)
	f.must(errors.Join(err, f.d.Remove(f.ctx(), from, nil)))
	dest.writeAsGuest(to, "shared", 4096, 3)
	f.wantPatterns(to.Volumes[0], map[int]int{0: 1})
	f.wantPatterns(shared, map[int]int{0: 2, 4096: 3})
}

// A VM whose volume fails is paused, and its condition names the cause.
func TestVolumeErrors(t *testing.T) {
	for errno, want := range map[int]string{28: "volume root of disk root: its pool is full", 108: "has fenced this node"} {
		t.Run(fmt.Sprint(errno), func(t *testing.T) {
			f := setUp(t)
			task := f.task(drivertest.Config{"accel": "tcg", "disk": []any{volumeDisk("root")}})
			v := f.fileVolume("root", 4)
			v.Blockdev = fmt.Sprintf(`{"driver":"raw","file":{"driver":"blkdebug","inject-error":[{"event":"read_aio","errno":%d}],"image":{"driver":"file","filename":%q}}}`, errno, v.ID)
			task.Volumes = []drivers.Volume{v}
			f.start(task)
			ctx, cancel := context.WithCancel(f.ctx())
			var last drivers.Condition
			_ = f.d.Observe(ctx, task.ID, func(c drivers.Condition) {
				if ctx.Err() == nil {
					last = c
				}
				if strings.Contains(c.Event, want) {
					cancel()
				}
			})
			if cancel(); last.State != "failing" || !strings.Contains(last.Event, want) {
				t.Errorf("the condition is %+v, want failing with %q", last, want)
			}
		})
	}
}

// A guest sees a volume grow and leave. Quiesce flushes its file systems, and always thaws them.
func TestVolumeInGuest(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	f.g = f.g.WithAgent(t)
	with := func(disks ...any) drivertest.Config {
		return qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "agent", writeLoop, strings.ReplaceAll(reportsHardware, "\n", " ")), drivertest.Config{"disk": disks})
	}
	task := f.task(with(volumeDisk("data")))
	task.Resources.MemoryMib, task.Grant.Cells[0].MemoryMib = 128, 384
	data, more := f.fileVolume("data", 16), f.fileVolume("more", 4)
	task.Volumes = []drivers.Volume{data}
	f.start(task)
	f.awaitConsole(task, "wrote 3")
	copied, failure := filepath.Join(t.TempDir(), "copy.qcow2"), errors.New("the pool failed")
	err := f.d.Quiesce(f.ctx(), task.ID, true, func() error {
		f.run("qemu-img", "convert", "-U", "-f", "raw", "-O", "qcow2", data.ID, copied)
		return failure
	})
	if !errors.Is(err, failure) {
		t.Errorf("Quiesce = %v", err)
	}
	if f.read(copied, "/i") == "" {
		t.Error("the snapshot lacks the last write")
	}
	f.awaitWrites(task, "after a snapshot")

	task.Volumes = []drivers.Volume{data, more}
	task, err = f.update(task, with(volumeDisk("data"), volumeDisk("more")), 1000, 128)
	f.must(err)
	f.awaitHardware(task, "more:8192")
	more.SizeMiB = 8
	f.must(f.d.UpdateVolume(f.ctx(), task.ID, more))
	f.awaitHardware(task, "more:16384")
	task.Volumes = []drivers.Volume{data}
	f.waitUntil("the guest to release the disk", func() bool {
		_, err = f.update(task, with(volumeDisk("data")), 1000, 128)
		return !problem.Is(err, problem.Conflict)
	})
	f.must(err)
	f.run("qemu-io", "-f", "raw", "-c", "write 0 4k", more.ID) // fails while QEMU holds its lock
}
