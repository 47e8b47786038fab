package qemu

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

var snapshotName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// Index lists a VM's snapshots and any pending restore. It is stored next to the disks and has
// their lifetime.
type snapshotIndex struct {
	// List is in order of creation.
	List []*keptSnapshot `json:"list,omitempty"`
	// Revert names the snapshot to restore before the VM's next start.
	Revert string `json:"revert,omitempty"`
	// Restore means that staged backup disks replace the VM's disks before its next start.
	Restore bool `json:"restore,omitempty"`
}

// Entry is a snapshot in an Index.
type keptSnapshot struct {
	drivers.Snapshot
	// Type is the VM's machine type.
	Type string `json:"type,omitempty"`
	// Committed is false while the snapshot is being created or deleted. Uncommitted snapshots are
	// removed during recovery.
	Whole bool `json:"whole,omitempty"`
}

// Tag returns the snapshot's name in the images. The prefix keeps QEMU from treating a numeric
// name as an ID.
func (e *keptSnapshot) tag() string { return "berth-" + e.Name }

const indexFile = "snapshots.json"

func (t *task) snapshots() (*snapshotIndex, error) { return snapshotsOf(t.spec) }

func snapshotsOf(spec *drivers.Task) (*snapshotIndex, error) {
	index := &snapshotIndex{}
	_, err := stateDir(home(spec)).read(indexFile, index)
	return index, err
}

func (t *task) keepSnapshots(index *snapshotIndex) error {
	return stateDir(home(t.spec)).write(indexFile, index)
}

func (i *snapshotIndex) find(name string) *keptSnapshot {
	at := slices.IndexFunc(i.List, func(e *keptSnapshot) bool { return e.Name == name })
	if at < 0 {
		return nil
	}
	return i.List[at]
}

// committedSnapshot returns the index and the named snapshot, which must be committed.
func (t *task) whole(name string) (*snapshotIndex, *keptSnapshot, error) {
	index, err := t.snapshots()
	if err != nil {
		return nil, nil, err
	}
	e := index.find(name)
	if e == nil || !e.Whole {
		return nil, nil, problem.New(problem.NotFound, "name", "the VM has no snapshot %q", name)
	}
	return index, e, nil
}

// pruneSnapshots removes uncommitted snapshots. The caller holds the operation lock.
func (t *task) mend(ctx context.Context, mon *qmp.Monitor) error {
	index, err := t.snapshots()
	if err != nil || !slices.ContainsFunc(index.List, func(e *keptSnapshot) bool { return !e.Whole }) {
		return err
	}
	if err := endJobs(ctx, mon); err != nil {
		return err
	}
	disks, err := t.snapshotDisks()
	if err != nil {
		return err
	}
	for _, e := range slices.Clone(index.List) {
		if e.Whole {
			continue
		}
		if err := remove(ctx, mon, disks, e.tag()); err != nil {
			return asProblem(ctx, err)
		}
		index.List = slices.DeleteFunc(index.List, func(other *keptSnapshot) bool { return other == e })
	}
	return t.keepSnapshots(index)
}

// recoverInterrupted resolves a hotplug and rolls back a snapshot that an agent crash interrupted.
func (t *task) mendAfterDeath(ctx context.Context, mon *qmp.Monitor) {
	if err := t.findPlugged(ctx, mon); err != nil && ctx.Err() == nil {
		t.d.log.Error("cannot resolve an interrupted hotplug", "task", t.id, "error", err)
	}
	index, err := t.snapshots()
	if err != nil || !slices.ContainsFunc(index.List, func(e *keptSnapshot) bool { return !e.Whole }) {
		return
	}
	release, err := t.take(ctx)
	if err != nil {
		return
	}
	defer release()
	if err := t.mend(ctx, mon); err != nil && ctx.Err() == nil {
		t.d.log.Error("cannot roll back an interrupted snapshot", "task", t.id, "error", err)
	}
}

// BlockNode is the relevant part of a query-named-block-nodes entry.
type blockNode struct {
	Name  string `json:"node-name"`
	Image struct {
		Snapshots []struct {
			Name string `json:"name"`
			Size uint64 `json:"vm-state-size"`
		} `json:"snapshots"`
	} `json:"image"`
}

func blockNodes(ctx context.Context, mon *qmp.Monitor) (nodes []blockNode, err error) {
	err = mon.Run(ctx, "query-named-block-nodes", map[string]bool{"flat": true}, &nodes)
	return nodes, err
}

// Delete removes a snapshot from the disks that have it.
func remove(ctx context.Context, mon *qmp.Monitor, disks []snapshotDisk, tag string) error {
	nodes, err := blockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, d := range disks {
		for _, n := range nodes {
			if n.Name != d.format {
				continue
			}
			for _, s := range n.Image.Snapshots {
				if s.Name != tag {
					continue
				}
				err := mon.Run(ctx, "blockdev-snapshot-delete-internal-sync", map[string]string{"device": d.node, "name": tag}, nil)
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// StateSize returns the size of a snapshot's saved memory in bytes.
func stateSize(ctx context.Context, mon *qmp.Monitor, disks []snapshotDisk, tag string) (uint64, error) {
	nodes, err := blockNodes(ctx, mon)
	var size uint64
	for _, n := range nodes {
		for _, s := range n.Image.Snapshots {
			if n.Name == disks[0].format && s.Name == tag {
				size += s.Size
			}
		}
	}
	return size, err
}

// jobID is the ID of the QEMU job that saves or loads a snapshot with memory.
const snapshotJob = "berth-snapshot"

// runJob runs a QEMU job to completion.
func runJob(ctx context.Context, mon *qmp.Monitor, command string, args map[string]any) error {
	if err := endJobs(ctx, mon); err != nil {
		return err
	}
	args["job-id"] = snapshotJob
	if err := mon.Run(ctx, command, args, nil); err != nil {
		return err
	}
	return endJobs(ctx, mon)
}

// job is one of QEMU's.
type job struct {
	ID     string `json:"id"`
	Status string `json:"status"`
	Error  string `json:"error"`
}

// WaitJob waits for the snapshot job, if there is one, and returns its error.
func endJobs(ctx context.Context, mon *qmp.Monitor) error {
	for {
		var jobs []job
		if err := mon.Run(ctx, "query-jobs", nil, &jobs); err != nil {
			return err
		}
		i := slices.IndexFunc(jobs, func(j job) bool { return j.ID == snapshotJob })
		if i < 0 {
			return nil
		}
		if jobs[i].Status == "concluded" {
			if err := mon.Run(ctx, "job-dismiss", map[string]string{"id": snapshotJob}, nil); err != nil {
				return err
			}
			if jobs[i].Error != "" {
				return problem.New(problem.Unavailable, "", "QEMU: %s", jobs[i].Error)
			}
			return nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// applyPendingRestore restores the snapshot or backup that the index selects. It is idempotent. No
// QEMU may have the disks open.
func (d *Driver) bringDisksBack(ctx context.Context, spec *drivers.Task) error {
	return leased(ctx, spec, nil, func(ctx context.Context) error { return takeDisksBack(ctx, spec) })
}

func takeDisksBack(ctx context.Context, spec *drivers.Task) error {
	index, err := snapshotsOf(spec)
	if err == nil && index.Restore {
		return takeRestored(spec)
	}
	if err != nil || index.Revert == "" {
		return err
	}
	e := index.find(index.Revert)
	disks, err := snapshotDisksOf(spec)
	if err != nil {
		return err
	}
	for _, disk := range disks {
		if e == nil {
			break // the snapshot has been deleted
		}
		options := "driver=qcow2,file.driver=file,file.filename=" + strings.ReplaceAll(disk.path, ",", ",,")
		c := exec.CommandContext(ctx, "qemu-img", "snapshot", "--image-opts", "-a", e.tag(), options)
		if out, err := c.CombinedOutput(); err != nil {
			return problem.New(problem.Unavailable, "", "reverting disk %s: %w: %s", filepath.Base(disk.path), errors.Join(ctx.Err(), err), out)
		}
	}
	index.Revert = ""
	return stateDir(home(spec)).write(indexFile, index)
}
