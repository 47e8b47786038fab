package snapshot

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// Disk is a qcow2 disk that holds snapshots.
type Disk struct {
	Name string
	// Node is the block node for disk-only snapshots. FormatNode is the image's node, used for
	// snapshots with memory. Loading such a snapshot through Node would make QEMU recreate Node
	// and crash the next time it drains I/O.
	Node, FormatNode string
	Path             string
}

// Names returns the names of disks.
func Names(disks []Disk) (names []string) {
	for _, d := range disks {
		names = append(names, d.Name)
	}
	return names
}

func formatNodes(disks []Disk) (nodes []string) {
	for _, d := range disks {
		nodes = append(nodes, d.FormatNode)
	}
	return nodes
}

// SaveDisks snapshots all disks atomically, without memory.
func SaveDisks(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	var actions []any
	for _, d := range disks {
		actions = append(actions, map[string]any{
			"type": "blockdev-snapshot-internal-sync",
			"data": map[string]string{"device": d.Node, "name": tag},
		})
	}
	return mon.Run(ctx, "transaction", map[string]any{"actions": actions}, nil)
}

// SaveVM snapshots all disks together with the memory and device state.
func SaveVM(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	return runJob(ctx, mon, "snapshot-save", disks, disks[0].FormatNode, tag)
}

// LoadVM reverts a running QEMU to a snapshot that SaveVM created.
func LoadVM(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	sizes, err := stateSizes(ctx, mon, tag)
	if err != nil {
		return err
	}
	// The order of the disks may have changed since the memory was saved in the first.
	i := max(0, slices.IndexFunc(disks, func(d Disk) bool { return sizes[d.FormatNode] > 0 }))
	return runJob(ctx, mon, "snapshot-load", disks, disks[i].FormatNode, tag)
}

// RevertOffline reverts disks that no QEMU has open. It is idempotent.
func RevertOffline(ctx context.Context, disks []Disk, tag string) error {
	for _, d := range disks {
		options := "driver=qcow2,file.driver=file,file.filename=" + strings.ReplaceAll(d.Path, ",", ",,")
		c := exec.CommandContext(ctx, "qemu-img", "snapshot", "--image-opts", "-a", tag, options)
		if out, err := c.CombinedOutput(); err != nil {
			return problem.New(problem.Unavailable, "", "reverting disk %s: %w: %s", filepath.Base(d.Path), errors.Join(ctx.Err(), err), out)
		}
	}
	return nil
}

// stateSizes returns the nodes that have a snapshot, each with the size of the memory saved in it.
func stateSizes(ctx context.Context, mon *qmp.Monitor, tag string) (map[string]uint64, error) {
	nodes, err := query.BlockNodes(ctx, mon)
	sizes := map[string]uint64{}
	for _, n := range nodes {
		for _, s := range n.Image.Snapshots {
			if s.Name == tag {
				sizes[n.Name] += s.Size
			}
		}
	}
	return sizes, err
}

// CheckComplete refuses a snapshot that predates one of the writable disks, or that includes a disk
// that is now read-only. Reverting to it would leave the disks at different instants.
func CheckComplete(ctx context.Context, mon *qmp.Monitor, writable, readOnly []Disk, e *Entry) error {
	nodes, err := query.BlockNodes(ctx, mon)
	if err != nil {
		return err
	}
	included := func(d Disk) bool {
		for _, n := range nodes {
			for _, s := range n.Image.Snapshots {
				if n.Name == d.FormatNode && s.Name == e.Tag() {
					return e.Owns(d.Name, s.Created)
				}
			}
		}
		return false
	}
	const remedy = "revert the job to the version that the snapshot was taken with"
	for _, d := range writable {
		if !included(d) {
			return problem.New(problem.Conflict, "name", "disk %s was added or replaced after snapshot %q was taken", filepath.Base(d.Path), e.Name).WithRemedy(remedy)
		}
	}
	if i := slices.IndexFunc(readOnly, included); i >= 0 {
		return problem.New(problem.Conflict, "name", "disk %q became read-only after snapshot %q was taken", readOnly[i].Name, e.Name).WithRemedy(remedy)
	}
	return nil
}

// Has reports whether a disk has a snapshot.
func Has(ctx context.Context, mon *qmp.Monitor, d Disk, tag string) (bool, error) {
	sizes, err := stateSizes(ctx, mon, tag)
	_, tagged := sizes[d.FormatNode]
	return tagged, err
}

// Delete removes a snapshot from the disks that have it.
func Delete(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	sizes, err := stateSizes(ctx, mon, tag)
	for _, d := range disks {
		if _, tagged := sizes[d.FormatNode]; tagged && err == nil {
			err = mon.Run(ctx, "blockdev-snapshot-delete-internal-sync", map[string]string{"device": d.Node, "name": tag}, nil)
		}
	}
	return err
}

// StateSize returns the size of a new snapshot's saved memory in bytes.
func StateSize(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) (uint64, error) {
	sizes, err := stateSizes(ctx, mon, tag)
	return sizes[disks[0].FormatNode], err
}

// jobID is the ID of the QEMU job that saves or loads a snapshot with memory.
const jobID = "berth-snapshot"

// runJob runs a QEMU job to completion.
func runJob(ctx context.Context, mon *qmp.Monitor, command string, disks []Disk, stateNode, tag string) error {
	if err := WaitJob(ctx, mon); err != nil {
		return err
	}
	args := map[string]any{"job-id": jobID, "tag": tag, "vmstate": stateNode, "devices": formatNodes(disks)}
	if err := mon.Run(ctx, command, args, nil); err != nil {
		return err
	}
	return WaitJob(ctx, mon)
}

// WaitJob waits for the snapshot job, if there is one, and returns its error.
func WaitJob(ctx context.Context, mon *qmp.Monitor) error {
	return query.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		jobs, err := query.Jobs(ctx, mon, jobID)
		if err != nil || len(jobs) == 0 {
			return true, err
		}
		if !jobs[0].Concluded() {
			return false, nil
		}
		if err := mon.Run(ctx, "job-dismiss", map[string]string{"id": jobID}, nil); err != nil {
			return false, err
		}
		if jobs[0].Error != "" {
			return false, problem.New(problem.Unavailable, "", "QEMU: %s", jobs[0].Error)
		}
		return true, nil
	})
}
