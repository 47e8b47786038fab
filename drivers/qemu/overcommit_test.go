package qemu_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// overcommitted returns a task whose guest has reserved a quarter of its memory.
func (f *fixture) overcommitted(c drivertest.Config, mib uint64) *drivers.Task {
	t := f.task(qemutest.With(c, drivertest.Config{"balloon": true}))
	t.Resources.MemoryMib, t.Grant.OvercommittedMib = mib, mib*3/4
	t.Grant.Cells[0].MemoryMib = (&berthv1.Task{Driver: "qemu", Config: t.Config, Resources: t.Resources}).ReservedMemoryMiB() - mib*3/4
	return t
}

func (f *fixture) guestMemory(t *drivers.Task) drivers.GuestMemory {
	f.Helper()
	m, err := f.d.GuestMemory(f.ctx(), t.ID)
	f.must(err)
	return m
}

func (f *fixture) usedMiB(t *drivers.Task) uint64 {
	f.Helper()
	stats, err := f.d.Stats(f.ctx(), t.ID)
	f.must(err)
	return stats.MemoryBytes >> 20
}

func procFile(h *drivers.Handle, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", h.PID, name))
	return string(text)
}

// The test only marks memory. It never starts the host's ksmd.
func TestMergingAndHolding(t *testing.T) {
	f := setUp(t)
	task := f.overcommitted(f.idleVM(), 64)
	h := f.start(task)
	if m := f.guestMemory(task); m.Mergeable || m.Exposed || m.HasDriver || m.AvailableMiB != nil || strings.Contains(procFile(h, "smaps"), " mg") {
		t.Errorf("a new VM without a balloon driver has %+v, or a mergeable mapping", m)
	}
	if score := procFile(h, "oom_score_adj"); score != "900\n" {
		t.Errorf("oom_score_adj is %q", score)
	}
	_, noKSM := os.Stat("/sys/kernel/mm/ksm")
	for _, mergeable := range []bool{true, false} {
		f.must(f.d.SetMergeable(f.ctx(), task.ID, mergeable))
		if marked := strings.Contains(procFile(h, "smaps"), " mg"); f.guestMemory(task).Mergeable != mergeable || marked != mergeable && noKSM == nil {
			t.Errorf("after SetMergeable(%v), the kernel has %v", mergeable, marked)
		}
	}

	f.must(f.d.SetHeld(f.ctx(), task.ID, true))
	f.condition(task, "paused")
	f.restartAgent()
	f.must(f.d.Recover(f.ctx(), task, h))
	f.condition(task, "paused")
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); !problem.Is(err, problem.Conflict) || !f.guestMemory(task).Held {
		t.Errorf("resuming a held VM returns %v", err)
	}
	f.must(f.d.SetHeld(f.ctx(), task.ID, false))
	f.condition(task, "running")
}

// A guest can use all its memory, returns what it frees, and gives up its cache to the balloon. A migration empties the
// balloon and ends a pause.
func TestBalloon(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	f.limitToReservation()
	config := qemutest.With(qemutest.Machine(f.g,
		"cd /dev/shm; head -c 1048576 /dev/urandom >m; for i in $(seq 32); do cat m; done >x; for i in 1 2 3 4 5 6; do cat x >$i; done; echo filled $(du -sm .)",
		"sleep 8; rm 1 2 3 4 5 6 x; echo freed; sleep 6",
		"exec 3</dev/vda; dd if=/dev/vda of=/dev/null bs=1M count=200; echo cached; while sleep 1; do echo tick; done",
	), drivertest.Config{"disk": block{"name": "data", "size": 256}})
	from, to := f.overcommitted(config, 384), dest.overcommitted(config, 384)
	f.start(from)
	f.awaitConsole(from, "filled 225")
	filled := f.usedMiB(from)
	if reserved := from.Grant.ReservedMiB(); filled <= reserved+32 {
		t.Fatalf("the VM uses %d MiB of the %d reserved, so the test proves nothing", filled, reserved)
	}
	f.waitUntil("the guest to report its free pages", func() bool { return f.usedMiB(from) < filled-128 })
	f.awaitConsole(from, "cached")
	f.waitUntil("the guest to report its cache as available", func() bool {
		m := f.guestMemory(from)
		return m.HasDriver && m.AvailableMiB != nil && *m.AvailableMiB > 240
	})
	cached := f.usedMiB(from)
	f.must(f.d.SetBalloon(f.ctx(), from.ID, 224))
	f.waitUntil("the balloon to inflate", func() bool { return f.guestMemory(from).BalloonMiB == 224 })
	squeezed := f.usedMiB(from)
	if t.Logf("MiB in use: %d filled, %d with a cache, %d with the balloon", filled, cached, squeezed); squeezed > cached-64 {
		t.Error("the balloon has freed too little")
	}

	offer := f.offerTo(dest, from, to)
	f.must(f.d.Send(f.ctx(), from.ID, offer, func(drivers.MoveProgress) {
		if err := f.d.SetHeld(f.ctx(), from.ID, true); err != nil {
			t.Errorf("pausing the VM during its migration: %v", err)
		}
	}))
	_, err := dest.d.Start(f.ctx(), to)
	f.must(err)
	dest.awaitConsole(to, "tick")
	dest.waitUntil("the balloon to deflate", func() bool {
		m := dest.guestMemory(to)
		return m.BalloonMiB == 0 && m.AvailableMiB != nil && !m.Held
	})
	if !f.guestMemory(from).Held {
		t.Error("the VM was not paused during its migration")
	}
}
