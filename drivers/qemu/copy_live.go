package qemu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// copyName prefixes the QEMU jobs ("berth-copy.MARK.0") and target nodes ("berth-copy.0") of a
// copy, so that cancelCopyJobs can find those left by a crashed agent.
const copyName = "berth-copy."

// copyNow copies the disks' current contents, or their changes since a mark.
func (t *task) copyNow(ctx context.Context, mon *qmp.Monitor, disks []liveDisk, req *drivers.CopyRequest, progress func(done, total uint64)) (*drivers.Copy, error) {
	format, err := imageFormat(req.Format)
	if err != nil {
		return nil, err
	}
	made := &drivers.Copy{Since: req.Since}
	if req.Since != "" {
		if made.Reason = unmarked(disks, req.Since); made.Reason != "" {
			made.Since = ""
		}
	}
	if err := endDiskJobs(ctx, mon); err != nil { // left by a crashed agent
		return nil, err
	}
	if err = t.beginCopy(ctx, mon, disks, req, format, made); err == nil {
		err = followCopies(ctx, mon, progress)
	}
	if err != nil {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		defer cancel()
		if e := endDiskJobs(after, mon); e != nil && t.hasEnded() == nil {
			t.d.log.Error("cannot clean up a disk copy", "task", t.id, "error", e)
		}
		if ended := t.hasEnded(); ended != nil && ctx.Err() == nil {
			err = problem.New(problem.Unavailable, "", "the VM exited while its disks were being copied")
		}
		return nil, err
	}
	for _, f := range made.Files {
		if err := syncFile(filepath.Join(req.Dir, f.File)); err != nil {
			return nil, unavailable("writing a copy", err)
		}
	}
	return made, nil
}

func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// copyWorkers is the number of 1 MiB requests in flight per disk. QEMU's default of 64 exceeds the
// memory reserved for QEMU, which gets the VM OOM-killed if the target is slow.
const copyWorkers = 8

// beginCopy opens the target files and starts all jobs in one transaction.
func (t *task) beginCopy(ctx context.Context, mon *qmp.Monitor, disks []liveDisk, req *drivers.CopyRequest, format string, made *drivers.Copy) error {
	var actions []any
	for i, d := range disks {
		node := fmt.Sprintf("%s%d", copyName, i)
		f := drivers.DiskFile{Disk: d.name, File: d.file(format), Size: d.size}
		backing := ""
		if made.Since != "" {
			backing = filepath.Join("..", made.Since, f.File)
		}
		path := filepath.Join(req.Dir, f.File)
		if err := image.Create(ctx, path, format, int64(d.size), backing); err != nil {
			return err
		}
		if err := openIn(ctx, mon, node, format, path); err != nil {
			return err
		}
		made.Files = append(made.Files, f)
		if req.Mark != "" {
			actions = append(actions, map[string]any{"type": "block-dirty-bitmap-add", "data": map[string]any{
				"node": d.node, "name": markName(req.Mark), "persistent": d.format == "qcow2",
			}})
		}
		job := map[string]any{
			"job-id": fmt.Sprintf("%s%s.%d", copyName, req.Mark, i), "device": d.node, "target": node, "sync": "full", "auto-dismiss": false,
			"x-perf": map[string]int{"max-workers": copyWorkers},
		}
		if made.Since != "" {
			job["sync"], job["bitmap"], job["bitmap-mode"] = "bitmap", markName(made.Since), "never"
		}
		actions = append(actions, map[string]any{"type": "blockdev-backup", "data": job})
	}
	release, err := t.take(ctx)
	if err != nil {
		return err
	}
	defer release()
	if err := forgetMarks(ctx, mon, disks, req); err != nil {
		return err
	}
	begin := func() error {
		made.At = time.Now()
		return mon.Run(ctx, "transaction", map[string]any{"actions": actions}, nil)
	}
	if req.Consistent {
		return t.whileFrozen(ctx, begin)
	}
	return begin()
}

// addTarget adds a file to QEMU as a block node.
func openIn(ctx context.Context, mon *qmp.Monitor, node, format, path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return unavailable("opening a file for a copy", err)
	}
	defer f.Close()
	name, done, err := handOver(ctx, mon, f)
	if err != nil {
		return err
	}
	defer done()
	options := map[string]any{
		"node-name": node, "driver": format, "discard": "unmap", "detect-zeroes": "unmap",
		"file": map[string]any{"driver": "file", "filename": name, "discard": "unmap"},
	}
	if format == "qcow2" {
		options["backing"] = nil
		options["l2-cache-size"] = 512 << 10 // writes are mostly sequential, and the cache counts against the VM's memory
	}
	return mon.Run(ctx, "blockdev-add", options, nil)
}

func (j *copyJob) over() bool { return j.Status == "concluded" }

func diskJobs(ctx context.Context, mon *qmp.Monitor) ([]copyJob, error) {
	var all, ours []copyJob
	err := mon.Run(ctx, "query-jobs", nil, &all)
	for _, j := range all {
		if strings.HasPrefix(j.ID, copyName) {
			ours = append(ours, j)
		}
	}
	return ours, err
}

// waitCopyJobs waits for all jobs to finish and releases their resources.
func followCopies(ctx context.Context, mon *qmp.Monitor, progress func(done, total uint64)) error {
	for {
		jobs, err := diskJobs(ctx, mon)
		if err != nil {
			return err
		}
		var done, total uint64
		working := false
		for _, j := range jobs {
			if j.Error != "" {
				kind := problem.Unavailable
				if strings.Contains(j.Error, "No space left") {
					kind = problem.Exhausted
				}
				return problem.New(kind, "", "copying the disks: %s", j.Error)
			}
			done, total, working = done+j.Current, total+j.Total, working || !j.over()
		}
		progress(done, total)
		if !working {
			return putCopiesAway(ctx, mon, jobs)
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// dismissCopyJobs dismisses concluded jobs and closes their files.
func putCopiesAway(ctx context.Context, mon *qmp.Monitor, jobs []copyJob) error {
	for _, j := range jobs {
		if err := mon.Run(ctx, "job-dismiss", map[string]string{"id": j.ID}, nil); err != nil {
			return err
		}
	}
	nodes, err := blockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if strings.HasPrefix(n.Name, copyName) {
			if err := mon.Run(ctx, "blockdev-del", map[string]string{"node-name": n.Name}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// cancelCopyJobs cancels unfinished copies and removes their jobs, nodes and marks.
func endDiskJobs(ctx context.Context, mon *qmp.Monitor) error {
	asked := map[string]bool{}
	for {
		jobs, err := diskJobs(ctx, mon)
		if err != nil {
			return err
		}
		working := false
		for _, j := range jobs {
			working = working || !j.over()
			if !j.over() && !asked[j.ID] {
				// The job may have concluded in the meantime.
				asked[j.ID] = mon.Run(ctx, "job-cancel", map[string]string{"id": j.ID}, nil) == nil
			}
		}
		if !working {
			if err := dropMarks(ctx, mon, jobs); err != nil {
				return err
			}
			return putCopiesAway(ctx, mon, jobs)
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// cancelInterruptedCopy cancels a copy left by a crashed agent. The monitor is not shared yet, so
// no running copy can have a caller.
func (t *task) endCopiesAfterDeath(ctx context.Context, mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := errors.Join(endDiskJobs(ctx, mon), takeBackAll(ctx, mon)); err != nil && ctx.Err() == nil && t.dir.alive() {
		t.d.log.Error("cannot cancel an interrupted disk copy", "task", t.id, "error", err)
	}
}
