package qemu_test

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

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

// inFull returns the task with all its memory reserved.
func inFull(t *drivers.Task) *drivers.Task {
	full := *t
	full.Grant = proto.CloneOf(t.Grant)
	full.Grant.Cells[0].MemoryMib += t.Grant.GetOvercommittedMib()
	full.Grant.OvercommittedMib = 0
	return &full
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

// residentMiB returns how much of a guest's memory, which is one mapping of its QEMU, occupies the host's.
func (f *fixture) residentMiB(t *drivers.Task, h *drivers.Handle) uint64 {
	f.Helper()
	var size, resident uint64
	for line := range strings.Lines(procFile(h, "smaps")) {
		_, _ = fmt.Sscanf(line, "Size: %d", &size)
		if _, err := fmt.Sscanf(line, "Rss: %d", &resident); err == nil && size>>10 == t.Resources.GetMemoryMib() {
			return resident >> 10
		}
	}
	f.Fatal("QEMU has no mapping of the guest's size")
	return 0
}

// keyboard returns a function that presses Enter on a VM's console.
func (f *fixture) keyboard(t *drivers.Task) (enter func()) {
	keys, typed := io.Pipe()
	f.Cleanup(func() { typed.Close() })
	go func(d drivers.Attacher) {
		keys.CloseWithError(d.Attach(f.Context(), t.ID, drivers.CapConsole, struct {
			io.Reader
			io.Writer
		}{keys, io.Discard}))
	}(f.d)
	return func() {
		_, err := io.WriteString(typed, "\n")
		f.must(err)
	}
}

func (f *fixture) inflate(t *drivers.Task, mib uint64) {
	f.Helper()
	f.waitUntil("the driver to accept the size", func() bool { return f.d.SetBalloon(f.ctx(), t.ID, mib) == nil })
	f.waitUntil("the balloon to inflate", func() bool { return f.guestMemory(t).BalloonMiB == mib })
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

	f.must(f.d.Update(f.ctx(), inFull(task)))
	if score := procFile(h, "oom_score_adj"); score != procFile(&drivers.Handle{PID: os.Getpid()}, "oom_score_adj") {
		t.Errorf("with all memory reserved, oom_score_adj is %q", score)
	}
}

// The agent cannot end the hold of a VM without a QEMU.
func TestSuspendingEndsAHold(t *testing.T) {
	f := setUp(t)
	task := f.overcommitted(f.idleVM(), 64)
	f.start(task)
	f.must(f.d.SetHeld(f.ctx(), task.ID, true))
	f.condition(task, "paused")
	f.act(task, drivers.ActionSuspend)
	f.act(task, drivers.ActionResume)
	if f.condition(task, "running"); f.guestMemory(task).Held {
		t.Error("the resumed VM is still held")
	}
}

// A guest can use all its memory, returns what it frees, and gives up its cache to the balloon. A migration empties the
// balloon and ends a pause.
func TestBalloon(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	f.limitToReservation()
	config := qemutest.With(qemutest.Machine(f.g,
		"cd /dev/shm; head -c 1048576 /dev/urandom >m; for i in $(seq 32); do cat m; done >x; for i in 1 2 3 4 5 6; do cat x >$i; done; echo filled $(du -sm .)",
		"read key; rm 1 2 3 4 5 6 x; read key",
		"exec 3</dev/vda; dd if=/dev/vda of=/dev/null bs=1M count=200; echo cached; while sleep 1; do echo tick; done",
	), drivertest.Config{"disk": block{"name": "data", "size": 256}})
	from, to := f.overcommitted(config, 384), dest.overcommitted(config, 384)
	h := f.start(from)
	enter := f.keyboard(from)
	f.awaitConsole(from, "filled 225")
	filled := f.usedMiB(from)
	if reserved := from.Grant.ReservedMiB(); filled <= reserved+32 {
		t.Fatalf("the VM uses %d MiB of the %d reserved, so the test proves nothing", filled, reserved)
	}
	enter()
	f.waitUntil("the guest to report its free pages", func() bool { return f.usedMiB(from) < filled-128 })
	enter()
	f.awaitConsole(from, "cached")
	f.waitUntil("the guest to report its cache as available", func() bool {
		m := f.guestMemory(from)
		return m.HasDriver && m.AvailableMiB != nil && *m.AvailableMiB > 240
	})
	cached, resident := f.usedMiB(from), f.residentMiB(from, h)
	if resident < 200+32 {
		t.Fatalf("the guest occupies only %d MiB with its cache, so the test proves nothing", resident)
	}
	f.inflate(from, 224)
	f.waitUntil("the guest to occupy only what the balloon leaves", func() bool { return f.residentMiB(from, h) <= 384-224 })
	// The kernel frees a transparent hugepage that is partly in use only when it needs the memory.
	freed := resident - (384 - 224)
	f.waitUntil("the host to get the memory back", func() bool { return f.usedMiB(from) <= cached-freed/2 })
	t.Logf("MiB in use: %d filled, %d with a cache, %d with the balloon, which has taken %d", filled, cached, f.usedMiB(from), freed)

	offer := f.offerTo(dest, from, to)
	f.must(f.d.Send(f.ctx(), from.ID, offer, func(drivers.MoveProgress) {
		if err := f.d.SetHeld(f.ctx(), from.ID, true); err != nil {
			t.Errorf("pausing the VM during its migration: %v", err)
		}
	}))
	h, err := dest.d.Start(f.ctx(), to)
	f.must(err)
	dest.awaitConsole(to, "tick")
	dest.waitUntil("the balloon to deflate", func() bool {
		m := dest.guestMemory(to)
		return m.BalloonMiB == 0 && m.AvailableMiB != nil && !m.Held
	})
	if !f.guestMemory(from).Held {
		t.Error("the VM was not paused during its migration")
	}

	// Nothing governs the balloon of a VM that has reserved everything.
	dest.inflate(to, 32)
	dest.restartAgent()
	dest.must(dest.d.Recover(f.ctx(), inFull(to), h))
	dest.waitUntil("the driver to empty the balloon", func() bool { return dest.guestMemory(to).BalloonMiB == 0 })
}
