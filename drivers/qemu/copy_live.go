package qemu

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

// copyName prefixes the QEMU jobs ("berth-copy.MARK.0") and target nodes ("berth-copy.0") of a
// copy, so that cancelCopyJobs can find those left by a crashed agent.
const copyName = "berth-copy."

func copyJob(mark string, i int) string { return fmt.Sprintf("%s%s.%d", copyName, mark, i) }

// copyLive copies the disks' current contents, or their changes since a mark.
func (t *task) copyLive(ctx context.Context, mon *qmp.Monitor, disks []copyDisk, req *drivers.CopyRequest, progress func(done, total uint64)) (*drivers.Copy, error) {
	format, err := imageFormat(req.Format)
	if err != nil {
		return nil, err
	}
	result := &drivers.Copy{Since: req.Since}
	if req.Since != "" {
		if result.Reason = fullCopyReason(disks, req.Since); result.Reason != "" {
			result.Since = ""
		}
	}
	if err := cancelCopyJobs(ctx, mon); err != nil { // left by a crashed agent
		return nil, err
	}
	if err = t.beginCopy(ctx, mon, disks, req, format, result); err == nil {
		err = waitCopyJobs(ctx, mon, req.Dir, progress)
	}
	if err != nil {
		return nil, t.endCopy(ctx, mon, err)
	}
	for _, f := range result.Files {
		if err := atomicfile.Sync(filepath.Join(req.Dir, f.File)); err != nil {
			return nil, unavailable("writing a copy", err)
		}
	}
	return result, nil
}

// endCopy removes the jobs and nodes of a copy that has the outcome err, and returns that.
func (t *task) endCopy(ctx context.Context, mon *qmp.Monitor, err error) error {
	cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), qmpTimeout)
	defer cancel()
	if e := cancelCopyJobs(cleanupCtx, mon); e != nil && t.checkNotExited() == nil {
		t.d.log.Error("cannot clean up a disk copy", "task", t.id, "error", e)
	}
	if err != nil && t.checkNotExited() != nil && ctx.Err() == nil {
		return problem.New(problem.Unavailable, "", "the VM exited while its disks were being copied")
	}
	return err
}

// copyWorkers is the number of 1 MiB requests in flight per disk. QEMU's default of 64 exceeds the
// memory reserved for QEMU, which gets the VM OOM-killed if the target is slow.
const copyWorkers = 8

// beginCopy opens the target files and starts all jobs in one transaction.
func (t *task) beginCopy(ctx context.Context, mon *qmp.Monitor, disks []copyDisk, req *drivers.CopyRequest, format string, result *drivers.Copy) error {
	var actions []any
	for i, d := range disks {
		node := fmt.Sprintf("%s%d", copyName, i)
		f := drivers.DiskFile{Disk: d.name, File: d.file(format), Size: d.size}
		backing := ""
		if result.Since != "" {
			backing = filepath.Join("..", result.Since, f.File)
		}
		path := filepath.Join(req.Dir, f.File)
		if err := image.Create(ctx, path, format, int64(d.size), backing); err != nil {
			return err
		}
		if err := addTarget(ctx, mon, node, format, path, nil); err != nil {
			return err
		}
		result.Files = append(result.Files, f)
		if req.Mark != "" {
			actions = append(actions, map[string]any{"type": "block-dirty-bitmap-add", "data": map[string]any{
				"node": d.node, "name": markName(req.Mark), "persistent": d.keepsMarks(),
			}})
		}
		job := map[string]any{
			"job-id": copyJob(req.Mark, i), "device": d.node, "target": node, "sync": "full", "auto-dismiss": false,
			"x-perf": map[string]int{"max-workers": copyWorkers},
		}
		if result.Since != "" {
			job["sync"], job["bitmap"], job["bitmap-mode"] = "bitmap", markName(result.Since), "never"
		}
		actions = append(actions, map[string]any{"type": "blockdev-backup", "data": job})
	}
	if err := pruneMarks(ctx, mon, disks, req); err != nil {
		return err
	}
	return t.atInstant(ctx, req.Consistent, func() error {
		result.At = time.Now()
		return mon.Run(ctx, "transaction", map[string]any{"actions": actions}, nil)
	})
}

// atInstant calls start with the operation lock and, if consistent is set, while the guest is frozen.
func (t *task) atInstant(ctx context.Context, consistent bool, start func() error) error {
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	if consistent {
		return t.whileFrozen(ctx, start)
	}
	return start()
}

// addTarget adds a file to QEMU as a block node. extra overrides its options.
func addTarget(ctx context.Context, mon *qmp.Monitor, node, format, path string, extra map[string]any) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return unavailable("opening a file for a copy", err)
	}
	defer f.Close()
	name, done, err := passFile(ctx, mon, f)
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
	maps.Copy(options, extra)
	return mon.Run(ctx, "blockdev-add", options, nil)
}

// waitCopyJobs waits for all jobs to finish and releases their resources. It fails before they fill dir, because
// some pools cannot tell beforehand how much data a volume has.
func waitCopyJobs(ctx context.Context, mon *qmp.Monitor, dir string, progress func(done, total uint64)) error {
	for {
		jobs, err := query.Jobs(ctx, mon, copyName)
		if err != nil {
			return err
		}
		var done, total uint64
		running := false
		for _, j := range jobs {
			if j.Error != "" {
				kind := problem.Unavailable
				if strings.Contains(j.Error, "No space left") {
					kind = problem.Exhausted
				}
				return problem.New(kind, "", "copying the disks: %s", j.Error)
			}
			done, total, running = done+j.Current, total+j.Total, running || !j.Concluded()
		}
		progress(done, total)
		if !running {
			return dismissCopyJobs(ctx, mon, jobs)
		}
		if free, err := freeBytes(dir); err == nil && free < reservedBytes/2 {
			return problem.New(problem.Exhausted, "", "no space for the copy: less than %d MiB remain", reservedBytes>>21).WithRemedy("free some space, or use another destination")
		}
		if delay.Sleep(ctx, 50*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// dismissCopyJobs dismisses concluded jobs and closes their files.
func dismissCopyJobs(ctx context.Context, mon *qmp.Monitor, jobs []query.Job) error {
	for _, j := range jobs {
		if err := mon.Run(ctx, "job-dismiss", map[string]string{"id": j.ID}, nil); err != nil {
			return err
		}
	}
	nodes, err := query.BlockNodes(ctx, mon)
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
	_ = mon.Run(ctx, "object-del", map[string]string{"id": overlayKey}, nil) // most copies have none
	return nil
}

// cancelCopyJobs cancels unfinished copies and removes their jobs, nodes and marks.
func cancelCopyJobs(ctx context.Context, mon *qmp.Monitor) error {
	nodes, err := query.BlockNodes(ctx, mon)
	if err != nil {
		return err
	}
	// This comes first, because an overlay without its job would show later writes. An incoming migration
	// also has an NBD server, but no such node.
	if slices.ContainsFunc(nodes, func(n query.BlockNode) bool { return strings.HasPrefix(n.Name, copyName) }) {
		_ = mon.Run(ctx, "nbd-server-stop", nil, nil) // only ReadDisks starts it
	}
	cancelled := map[string]bool{}
	for {
		jobs, err := query.Jobs(ctx, mon, copyName)
		if err != nil {
			return err
		}
		running := false
		for _, j := range jobs {
			running = running || !j.Concluded()
			if !j.Concluded() && !cancelled[j.ID] {
				// The job may have concluded in the meantime.
				cancelled[j.ID] = mon.Run(ctx, "job-cancel", map[string]string{"id": j.ID}, nil) == nil
			}
		}
		if !running {
			if err := dropMarks(ctx, mon, jobs); err != nil {
				return err
			}
			return dismissCopyJobs(ctx, mon, jobs)
		}
		if delay.Sleep(ctx, 20*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// cancelInterruptedCopy cancels a copy left by a crashed agent. It runs before the monitor is
// shared, so any copy job that it finds has been abandoned.
func (t *task) cancelInterruptedCopy(ctx context.Context, mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(ctx, qmpTimeout)
	defer cancel()
	if err := errors.Join(cancelCopyJobs(ctx, mon), removeFDSets(ctx, mon)); err != nil && ctx.Err() == nil && t.dir.alive() {
		t.d.log.Error("cannot cancel an interrupted disk copy", "task", t.id, "error", err)
	}
}
