package drivertest

import (
	"context"
	"testing"

	"github.com/berthd/berth/drivers"
)

// migration migrates a task to a second task on the same host.
type migration struct {
	*harness
	from, to *drivers.Task
	handle   *drivers.Handle
}

func (m *migration) migrator() drivers.Migrator { return m.d.(drivers.Migrator) }

// offer prepares the destination.
func (m *migration) offer() []byte {
	m.t.Helper()
	description, err := m.migrator().Describe(m.ctx(), m.from.ID)
	if err != nil {
		m.t.Fatalf("Describe: %v", err)
	}
	offer, err := m.migrator().Receive(m.ctx(), m.to, &drivers.ReceiveRequest{Description: description, Address: "127.0.0.1"})
	if err != nil {
		m.t.Fatalf("Receive: %v", err)
	}
	return offer
}

func (m *migration) send() {
	m.t.Helper()
	last := drivers.MoveProgress{}
	if err := m.migrator().Send(m.ctx(), m.from.ID, m.offer(), func(p drivers.MoveProgress) { last = p }); err != nil {
		m.t.Fatalf("Send: %v", err)
	}
	if last.StillSince.IsZero() || last.TotalBytes == 0 {
		m.t.Errorf("final progress: %+v", last)
	}
}

// crashAndRecover restarts the agent, which must recover the running task.
func (m *migration) crashAndRecover() {
	m.t.Helper()
	m.crash()
	if err := m.d.Recover(m.ctx(), m.from, m.handle); err != nil {
		m.t.Fatalf("Recover: %v", err)
	}
	m.checkRunning(m.from)
}

// testMigrate migrates a task with an agent crash between every two steps. The task stays on the
// source until the migration is committed.
func testMigrate(t *testing.T, h *harness) {
	_ = capability[drivers.Migrator](h, drivers.CapMigrate)
	m := &migration{harness: h, from: h.task(h.f.Forever), to: h.task(h.f.Forever)}
	m.handle = h.start(m.from)
	m.offer()
	m.crashAndRecover()
	m.send()
	m.crashAndRecover()

	ctx, cancel := context.WithCancel(h.ctx())
	if err := m.migrator().Send(ctx, m.from.ID, m.offer(), func(drivers.MoveProgress) { cancel() }); err == nil {
		t.Error("Send succeeded with a cancelled context")
	}
	h.checkRunning(m.from)

	m.send()
	if err := h.d.Recover(h.ctx(), m.from, m.handle); err != nil { // without an agent restart
		t.Fatalf("Recover: %v", err)
	}
	h.checkRunning(m.from)

	m.send()
	h.crash()
	destination, err := h.d.Start(h.ctx(), m.to)
	if err != nil {
		t.Fatalf("Start: %v", err)
	}
	h.crash()
	again, err := h.d.Start(h.ctx(), m.to)
	if err != nil || again.PID != destination.PID {
		t.Errorf("Start returned %+v, then %+v, %v", destination, again, err)
	}
	if err := h.d.Remove(h.ctx(), m.from, m.handle); err != nil {
		t.Fatalf("Remove: %v", err)
	}
	h.checkNoLeftovers(m.from)
	h.checkRunning(m.to)
}
