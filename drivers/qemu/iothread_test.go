package qemu_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

// readOnce reads the start of each disk of a VM, and calls after each when it has closed the connection.
func (f *fixture) readOnce(ctx context.Context, t *drivers.Task, after func()) error {
	req := &drivers.ReadRequest{Dir: f.TempDir(), Track: func(*drivers.DiskView) drivers.Marks { return drivers.Marks{New: "a"} }}
	return f.d.ReadDisks(ctx, t.ID, req, func(instant *drivers.Instant) error {
		for _, view := range instant.Disks {
			data, err := view.Open(ctx)
			if err != nil {
				return err
			}
			_, err = data.ReadAt(make([]byte, 512), 0)
			if err := errors.Join(err, data.Close()); err != nil {
				return err
			}
			after()
		}
		return nil
	})
}

// ioThreadOf returns the I/O thread of a device, or "".
func (f *fixture) ioThreadOf(t *drivers.Task, device string) (path string) {
	f.monitor(t, "qom-get", block{"path": "/machine/peripheral/" + device, "property": "iothread"}, &path)
	return path
}

func TestIOThreadByDefaultWhereSafe(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM(disk("root", nil)))
	f.start(task)
	task, err := f.update(task, f.haltedVM(disk("root", nil), disk("more", nil), disk("scsi", block{"bus": "scsi"})), 1000, 96)
	f.must(err)
	for device, want := range map[string]bool{"disk-root": f.qemuMajor() >= 9, "disk-more": f.qemuMajor() >= 9, "scsi0": false} {
		if thread := f.ioThreadOf(task, device); (thread != "") != want {
			t.Errorf("with QEMU %d, %s has the I/O thread %q", f.qemuMajor(), device, thread)
		}
	}
}

// A VM that an earlier release started with I/O threads survives a backup and a migration on any QEMU.
func TestAdoptedIOThreads(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	old := f.qemuMajor() < 9
	if old {
		f.d.AssumeQEMU(f.ctx(), "9.0.0")
	}
	config := qemutest.With(f.haltedVM(disk("root", nil), disk("scsi", block{"bus": "scsi"})), drivertest.Config{"io_threads": 1})
	from, to := f.task(config), dest.task(config)
	if f.adopt(from, f.start(from)); f.ioThreadOf(from, "disk-root") == "" {
		t.Fatal("the VM has no I/O thread")
	}
	// The kernel closes a killed agent's descriptors in the same way.
	f.must(f.readOnce(f.ctx(), from, func() { f.writeAsGuest(from, "root", 0, 1) }))
	f.waitUntil("the holders of the sockets to exit", func() bool { return countQEMUs(from) == 1 })
	if _, err := f.d.Snapshot(f.ctx(), from.ID, &drivers.SnapshotRequest{Name: "s", Memory: true}); problem.Is(err, problem.Conflict) != old {
		t.Errorf("a snapshot with memory: %v", err)
	} else if err == nil {
		f.must(f.d.DeleteSnapshot(f.ctx(), from.ID, "s"))
	}
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	dest.condition(to, "running")
}

// A guest that keeps writing survives every operation on its disks, with the I/O thread that its QEMU gets.
func TestIOThreadUnderLoad(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	write := func(device string) string {
		return "while dd if=/dev/urandom of=" + device + " bs=64k count=64 oflag=direct 2>/dev/null; do echo wrote " + device + "; done &"
	}
	with := func(disks ...any) drivertest.Config {
		config := qemutest.Machine(f.g, write("/dev/vda"), "until [ -b /dev/sda ]; do sleep 0.2; done", write("/dev/sda"))
		return qemutest.With(config, drivertest.Config{"disk": disks, "cmdline": fmt.Sprint("pti=on ", config["cmdline"])}) // see TestPostCopy
	}
	config := with(block{"name": "a", "size": 16, "iops": 5000}, block{"name": "b", "size": 8, "bus": "scsi"})
	from, to := f.task(with(block{"name": "a", "size": 8})), dest.task(config)
	keepsWriting := func(task *drivers.Task) {
		for _, line := range []string{"wrote /dev/vda", "wrote /dev/sda"} {
			n := strings.Count(output(task), line)
			f.waitUntil(line, func() bool { return strings.Count(output(task), line) > n })
		}
	}
	f.start(from)
	f.awaitConsole(from, "wrote /dev/vda")
	from, err := f.update(from, config, 1000, 96)
	f.must(err)
	keepsWriting(from)
	for i := range 10 {
		f.must(f.readOnce(f.ctx(), from, func() {}))
		ctx, cancel := context.WithCancel(f.ctx())
		if err := f.readOnce(ctx, from, cancel); err == nil {
			t.Error("a cancelled backup succeeded")
		}
		cancel()
		f.copy(from, t.TempDir(), drivers.CopyRequest{})
		f.snapshot(from, drivers.SnapshotRequest{Name: "s", Memory: i%3 == 0})
		if i == 6 {
			f.must(f.d.Revert(f.ctx(), from.ID, "s"))
		}
		f.must(f.d.DeleteSnapshot(f.ctx(), from.ID, "s"))
	}
	keepsWriting(from)
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	keepsWriting(to)
}
