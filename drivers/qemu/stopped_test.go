package qemu_test

import (
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// setPower restarts a task as the agent does to stop or start its VM.
func (f *fixture) setPower(t *drivers.Task, stopped bool) {
	f.must(f.d.Stop(f.ctx(), t.ID, "SIGTERM", time.Second))
	f.must(f.d.Remove(f.ctx(), t, nil))
	t.Stopped = stopped
	f.start(t)
}

func TestStoppedVM(t *testing.T) {
	f := setUp(t)
	task := f.bootCounterTask()
	task.Stopped = true
	f.start(task)
	f.condition(task, berthv1.ConditionStopped)
	f.snapshot(task, drivers.SnapshotRequest{Name: "new"})
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); !problem.Is(err, problem.Conflict) {
		t.Errorf("resuming a stopped VM: %v", err)
	}
	if _, err := f.d.Snapshot(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "m", Memory: true}); !problem.Is(err, problem.Conflict) {
		t.Errorf("a snapshot of a stopped VM's memory: %v", err)
	}

	f.setPower(task, false)
	f.awaitConsole(task, "boot 1 of /dev/vda") // the snapshot has not booted it
	f.setPower(task, true)
	f.restartAgent()
	f.must(f.d.Recover(f.ctx(), task, nil))
	if c := f.copy(task, t.TempDir(), drivers.CopyRequest{Mark: "1"}); len(c.Files) == 0 {
		t.Error("the copy of a stopped VM is empty")
	}
	f.must(f.d.Revert(f.ctx(), task.ID, "new"))
	f.condition(task, berthv1.ConditionStopped)
	if n := countQEMUs(task); n != 0 {
		t.Errorf("%d QEMU processes run for a stopped VM", n)
	}

	f.setPower(task, false)
	f.waitUntil("boot 1 again", func() bool { return strings.Count(output(task), "boot 1 of /dev/vda") == 2 })
}
