package drivertest

import (
	"slices"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// startWithDisk starts a task that supports snapshots.
func (h *harness) startWithDisk() (drivers.Snapshotter, *drivers.Task, *drivers.Handle) {
	h.t.Helper()
	p := capability[drivers.Snapshotter](h, drivers.CapSnapshot)
	h.skipUnless(h.f.Disked != nil, "Disked")
	task := h.task(h.f.Disked)
	return p, task, h.start(task)
}

func testSnapshots(t *testing.T, h *harness) {
	p, task, handle := h.startWithDisk()
	for i, name := range []string{"one", "two"} {
		req := &drivers.SnapshotRequest{Name: name, Description: "number " + name, Memory: i == 1}
		s, err := p.Snapshot(h.ctx(), task.ID, req)
		if err != nil {
			t.Fatalf("Snapshot: %v", err)
		}
		if s.Name != name || s.Description != req.Description || s.Memory != req.Memory || s.At.IsZero() {
			t.Errorf("Snapshot = %+v", s)
		}
	}
	h.checkRunning(task)
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	p = h.d.(drivers.Snapshotter)
	h.checkSnapshots(p, task, "one", "two")
	for _, name := range []string{"two", "one"} {
		if err := p.Revert(h.ctx(), task.ID, name); err != nil {
			t.Fatalf("Revert to %s: %v", name, err)
		}
		h.checkRunning(task)
	}
	if err := p.DeleteSnapshot(h.ctx(), task.ID, "one"); err != nil {
		t.Fatalf("DeleteSnapshot: %v", err)
	}
	h.checkSnapshots(p, task, "two")
	h.checkRunning(task)
}

func (h *harness) checkSnapshots(p drivers.Snapshotter, task *drivers.Task, want ...string) {
	h.t.Helper()
	all, err := p.Snapshots(h.ctx(), task.ID)
	var names []string
	for _, s := range all {
		names = append(names, s.Name)
	}
	if err != nil || !slices.Equal(names, want) {
		h.t.Errorf("Snapshots = %v, %v, want %v", names, err, want)
	}
}

func testSnapshotErrors(t *testing.T, h *harness) {
	p, task, _ := h.startWithDisk()
	if _, err := p.Snapshot(h.ctx(), task.ID, &drivers.SnapshotRequest{Name: "one"}); err != nil {
		t.Fatalf("Snapshot: %v", err)
	}
	if _, err := p.Snapshot(h.ctx(), task.ID, &drivers.SnapshotRequest{Name: "one"}); !problem.Is(err, problem.Conflict) {
		t.Errorf("a duplicate snapshot name: %v, want a Conflict", err)
	}
	if _, err := p.Snapshot(h.ctx(), task.ID, &drivers.SnapshotRequest{}); !problem.Is(err, problem.Invalid) {
		t.Errorf("a snapshot without a name: %v, want an Invalid error", err)
	}
	if err := p.Revert(h.ctx(), task.ID, "two"); !problem.Is(err, problem.NotFound) {
		t.Errorf("Revert to an unknown snapshot: %v, want NotFound", err)
	}
	if err := p.DeleteSnapshot(h.ctx(), task.ID, "two"); !problem.Is(err, problem.NotFound) {
		t.Errorf("DeleteSnapshot of an unknown snapshot: %v, want NotFound", err)
	}
	h.checkRunning(task)
}
