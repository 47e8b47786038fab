package drivertest

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// makeCopy creates a copy in a directory named after its mark, where incremental copies expect it.
func (h *harness) makeCopy(task *drivers.Task, parent string, req drivers.CopyRequest) (*drivers.Copy, []drivers.DiskLayers) {
	h.t.Helper()
	req.Dir = filepath.Join(parent, req.Mark)
	if err := os.Mkdir(req.Dir, 0o755); err != nil {
		h.t.Fatal(err)
	}
	result, err := h.d.(drivers.Copier).Copy(h.ctx(), task.ID, &req, nil)
	if err != nil {
		h.t.Fatalf("Copy: %v", err)
	}
	if result.At.IsZero() || len(result.Files) == 0 {
		h.t.Fatalf("Copy = %+v", result)
	}
	var disks []drivers.DiskLayers
	for _, f := range result.Files {
		path := filepath.Join(req.Dir, f.File)
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			h.t.Errorf("the file of disk %q: %v", f.Disk, err)
		}
		disks = append(disks, drivers.DiskLayers{Disk: f.Disk, Files: []string{path}})
	}
	return result, disks
}

func testCopies(t *testing.T, h *harness) {
	capability[drivers.Copier](h, drivers.CapCopy)
	h.skipUnless(h.f.Disked != nil, "Disked")
	task, parent := h.task(h.f.Disked), t.TempDir()
	handle := h.start(task)
	first, disks := h.makeCopy(task, parent, drivers.CopyRequest{Mark: "m1"})
	if first.Since != "" {
		t.Errorf("the first copy is based on %q", first.Since)
	}
	h.crash()
	if err := h.d.Recover(h.ctx(), task, handle); err != nil {
		t.Fatalf("Recover: %v", err)
	}
	second, changes := h.makeCopy(task, parent, drivers.CopyRequest{Mark: "m2", Since: "m1"})
	if second.Since != "m1" || len(changes) != len(disks) {
		t.Errorf("the second copy: %+v, want an incremental copy based on the first", second)
	}
	if third, _ := h.makeCopy(task, parent, drivers.CopyRequest{Mark: "m3", Since: "m0"}); third.Since != "" || third.Reason == "" {
		t.Errorf("a copy since an unknown mark: %+v, want a full copy with a reason", third)
	}
	h.checkRunning(task)

	p := h.d.(drivers.Copier)
	for i := range disks {
		disks[i].Files = append(disks[i].Files, changes[i].Files...)
		if err := p.JoinDisk(h.ctx(), disks[i].Files, filepath.Join(parent, disks[i].Disk)); err != nil {
			t.Errorf("JoinDisk: %v", err)
		}
	}
	if err := p.RestoreDisks(h.ctx(), task.ID, disks); err != nil {
		t.Fatalf("RestoreDisks: %v", err)
	}
	h.checkRunning(task)
	if fourth, _ := h.makeCopy(task, parent, drivers.CopyRequest{Mark: "m4", Since: "m2"}); fourth.Since != "" {
		t.Errorf("a copy of replaced disks is based on %q", fourth.Since)
	}
}

func testCopyErrors(t *testing.T, h *harness) {
	p := capability[drivers.Copier](h, drivers.CapCopy)
	h.skipUnless(h.f.Disked != nil, "Disked")
	task, dir := h.task(h.f.Disked), t.TempDir()
	h.start(task)
	for name, c := range map[string]struct {
		id   string
		req  drivers.CopyRequest
		want problem.Kind
	}{
		"unknown task":     {task.ID + "x", drivers.CopyRequest{}, problem.NotFound},
		"unknown disk":     {task.ID, drivers.CopyRequest{Disk: "none"}, problem.NotFound},
		"unknown snapshot": {task.ID, drivers.CopyRequest{Snapshot: "none"}, problem.NotFound},
		"unknown format":   {task.ID, drivers.CopyRequest{Format: "tape"}, problem.Invalid},
	} {
		c.req.Dir = dir
		if _, err := p.Copy(h.ctx(), c.id, &c.req, nil); !problem.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Copy(ctx, task.ID, &drivers.CopyRequest{Dir: dir}, nil); err == nil {
		t.Error("a cancelled copy succeeded")
	}
	if err := p.RestoreDisks(h.ctx(), task.ID, []drivers.DiskLayers{{Disk: "none", Files: []string{"x"}}}); !problem.Is(err, problem.Invalid) {
		t.Errorf("RestoreDisks of an unknown disk: %v, want an Invalid error", err)
	}
	h.checkRunning(task)
	h.makeCopy(task, t.TempDir(), drivers.CopyRequest{Mark: "after"}) // the failed copies must not block this one
}
