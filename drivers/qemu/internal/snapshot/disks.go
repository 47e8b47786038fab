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
	// Node is the block node for disk-only snapshots. FormatNode is the image's node, used for
	// snapshots with memory. Loading such a snapshot through Node would make QEMU recreate Node
	// and crash the next time it drains I/O.
	Node, FormatNode string
	Path             string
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
	return runJob(ctx, mon, "snapshot-save", disks, tag)
}

// LoadVM reverts a running QEMU to a snapshot that SaveVM created.
func LoadVM(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	return runJob(ctx, mon, "snapshot-load", disks, tag)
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

// CheckComplete refuses a snapshot that predates one of the disks: reverting to it
// would fail half-way, and leave the VM unable to start.
func CheckComplete(ctx context.Context, mon *qmp.Monitor, disks []Disk, e *Entry) error {
	nodes, err := query.BlockNodes(ctx, mon)
	if err != nil {
		return err
	}
	var tagged []string
	for _, n := range nodes {
		for _, s := range n.Image.Snapshots {
			if s.Name == e.Tag() {
				tagged = append(tagged, n.Name)
			}
		}
	}
	for _, d := range disks {
		if !slices.Contains(tagged, d.FormatNode) {
			return problem.New(problem.Conflict, "name", "disk %s was added or replaced after snapshot %q was taken", filepath.Base(d.Path), e.Name).
				WithRemedy("revert the job to the version that the snapshot was taken with")
		}
	}
	return nil
}

// Delete removes a snapshot from the disks that have it.
func Delete(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) error {
	nodes, err := query.BlockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, d := range disks {
		for _, n := range nodes {
			if n.Name != d.FormatNode {
				continue
			}
			for _, s := range n.Image.Snapshots {
				if s.Name != tag {
					continue
				}
				err := mon.Run(ctx, "blockdev-snapshot-delete-internal-sync", map[string]string{"device": d.Node, "name": tag}, nil)
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// StateSize returns the size of a snapshot's saved memory in bytes.
func StateSize(ctx context.Context, mon *qmp.Monitor, disks []Disk, tag string) (uint64, error) {
	nodes, err := query.BlockNodes(ctx, mon)
	var size uint64
	for _, n := range nodes {
		for _, s := range n.Image.Snapshots {
			if n.Name == disks[0].FormatNode && s.Name == tag {
				size += s.Size
			}
		}
	}
	return size, err
}

// jobID is the ID of the QEMU job that saves or loads a snapshot with memory.
const jobID = "berth-snapshot"

// runJob runs a QEMU job to completion.
func runJob(ctx context.Context, mon *qmp.Monitor, command string, disks []Disk, tag string) error {
	if err := WaitJob(ctx, mon); err != nil {
		return err
	}
	args := map[string]any{"job-id": jobID, "tag": tag, "vmstate": disks[0].FormatNode, "devices": formatNodes(disks)}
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
