package mock

import (
	"bytes"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// A mock VM's disk is its console output. A mark is an offset in that output.

// Copy implements drivers.Copier.
func (d *Driver) Copy(ctx context.Context, id string, req *drivers.CopyRequest, progress func(done, total uint64)) (*drivers.Copy, error) {
	d.count("Copy")
	t, err := d.runningTask(id)
	if err != nil {
		return nil, err
	}
	if req.Disk != "" && req.Disk != "disk" {
		return nil, problem.New(problem.NotFound, "disk", "the VM has no disk %q", req.Disk)
	}
	if !slices.Contains([]string{"", drivers.FormatQcow2, drivers.FormatRaw, drivers.FormatOVA}, req.Format) {
		return nil, problem.New(problem.Invalid, "format", "unsupported copy format %q", req.Format)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	result, content, err := t.copy(req)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(req.Dir, result.Files[0].File), content, 0o600); err != nil {
		return nil, problem.New(problem.Unavailable, "", "writing a copy: %w", err)
	}
	if progress != nil {
		progress(uint64(len(content)), uint64(len(content)))
	}
	return result, nil
}

func (t *task) copy(req *drivers.CopyRequest) (*drivers.Copy, []byte, error) {
	t.host.mu.Lock()
	defer t.host.mu.Unlock()
	if req.Snapshot != "" && t.snapshotIndexLocked(req.Snapshot) < 0 {
		return nil, nil, problem.New(problem.NotFound, "name", "the task has no snapshot %q", req.Snapshot)
	}
	result := &drivers.Copy{At: time.Now(), Files: []drivers.DiskFile{{Disk: "disk", File: "disk.img", Size: uint64(len(t.console))}}}
	from := 0
	if req.Since != "" {
		at, ok := t.marks[req.Since]
		if from = at; ok {
			result.Since = req.Since
		} else {
			result.Reason = "the changes since " + req.Since + " are unknown"
		}
	}
	if req.Mark != "" {
		marks := maps.Clone(t.marks)
		if marks == nil {
			marks = map[string]int{}
		}
		marks[req.Mark] = len(t.console)
		t.marks = marks
	}
	return result, bytes.Clone(t.console[from:]), nil
}

// JoinDisk implements drivers.Copier.
func (d *Driver) JoinDisk(_ context.Context, files []string, to string) error {
	merged, err := join(files)
	if err != nil {
		return err
	}
	if err := os.WriteFile(to, merged, 0o600); err != nil {
		return problem.New(problem.Unavailable, "", "writing a disk: %w", err)
	}
	return nil
}

func join(files []string) ([]byte, error) {
	var merged []byte
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			return nil, problem.New(problem.Invalid, "files", "reading a copy: %w", err)
		}
		merged = append(merged, b...)
	}
	return merged, nil
}

// RestoreDisks implements drivers.Copier.
func (d *Driver) RestoreDisks(_ context.Context, id string, disks []drivers.DiskLayers) error {
	d.count("RestoreDisks")
	t, err := d.runningTask(id)
	if err != nil {
		return err
	}
	for _, disk := range disks {
		if disk.Disk != "disk" {
			return problem.New(problem.Invalid, "disk", "the VM has no disk %q", disk.Disk)
		}
		merged, err := join(disk.Files)
		if err != nil {
			return err
		}
		t.host.mu.Lock()
		t.console, t.marks = merged, nil
		t.setStateLocked("running", "restored")
		t.host.mu.Unlock()
	}
	return nil
}
