package qemu

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
)

// A mark is a checkpoint for incremental copies. It is a QEMU dirty bitmap, created on every disk
// when a copy starts, that tracks later writes. In a qcow2 image it survives a clean QEMU exit; a
// killed QEMU leaves it inconsistent. A disk that was hotplugged, migrated or reverted since then
// lacks the mark, which makes the next copy a full one.
//
// A volume's marks exist only in the memory of the QEMU that is its single writer, on a node that is named
// after the copy of the volume. They therefore end with a restart, a crash, a migration, a move or a
// detachment, one of which precedes every write by another process.

// dirtyBitmap is the relevant part of QEMU's description of a mark.
type dirtyBitmap struct {
	Name         string `json:"name"`
	Recording    bool   `json:"recording"`
	Busy         bool   `json:"busy"`
	Inconsistent bool   `json:"inconsistent"`
	Bytes        uint64 `json:"count"` // written since the mark
}

const (
	markPrefix = "berth-"
	// seriesPrefix follows markPrefix in the marks of ReadDisks, whose caller decides which to keep.
	seriesPrefix = "@"
	// keptMarks is the number of old marks to keep, for backups to several destinations.
	keptMarks = 3
)

func markName(name string) string { return markPrefix + name }

// cutMark returns the rest of a bitmap's name if it is a mark that starts with prefix.
func cutMark(bitmap, prefix string) (string, bool) {
	return strings.CutPrefix(bitmap, markName(prefix))
}

func (m dirtyBitmap) usable() bool { return m.Recording && !m.Inconsistent && !m.Busy }

// keepsMarks reports whether a disk's marks are stored in its image.
func (d copyDisk) keepsMarks() bool { return d.volume == nil && d.format == "qcow2" }

func (d copyDisk) isReadOnlyVolume() bool { return d.volume != nil && d.volume.ReadOnly }

const readOnlyReason = "disk %s is a read-only volume, which another allocation may have changed"

// fullCopyReason explains why an incremental copy since a mark is impossible, or returns "".
func fullCopyReason(disks []copyDisk, since string) string {
	for _, d := range disks {
		i := slices.IndexFunc(d.marks, func(m dirtyBitmap) bool { return m.Name == markName(since) })
		switch {
		case d.isReadOnlyVolume():
			return fmt.Sprintf(readOnlyReason, d.name)
		case i < 0:
			return fmt.Sprintf("the changes to disk %s since %s are unknown: the disk is new, migrated or restored", d.name, since)
		case d.marks[i].Inconsistent || !d.marks[i].Recording:
			return fmt.Sprintf("the record of changes to disk %s since %s was lost when QEMU was killed", d.name, since)
		case d.marks[i].Busy:
			return fmt.Sprintf("the record of changes to disk %s since %s is in use", d.name, since)
		}
	}
	return ""
}

// pruneMarks removes unusable marks and the oldest ones before a copy adds its own.
func pruneMarks(ctx context.Context, mon *qmp.Monitor, disks []copyDisk, req *drivers.CopyRequest) error {
	if req.Mark == "" {
		return nil
	}
	for _, d := range disks {
		var usable []string
		for _, m := range d.marks {
			switch {
			case !strings.HasPrefix(m.Name, markPrefix) || strings.HasPrefix(m.Name, markName(seriesPrefix)):
			case m.Inconsistent || m.Name == markName(req.Mark):
				if err := removeMark(ctx, mon, d.node, m.Name); err != nil {
					return err
				}
			case m.Name != markName(req.Since):
				usable = append(usable, m.Name)
			}
		}
		slices.Sort(usable)
		for len(usable) >= keptMarks {
			if err := removeMark(ctx, mon, d.node, usable[0]); err != nil {
				return err
			}
			usable = usable[1:]
		}
	}
	return nil
}

func removeMark(ctx context.Context, mon *qmp.Monitor, node, name string) error {
	return mon.Run(ctx, "block-dirty-bitmap-remove", map[string]string{"node": node, "name": name}, nil)
}

// dropMarks removes the marks of unfinished copies.
func dropMarks(ctx context.Context, mon *qmp.Monitor, jobs []query.Job) error {
	drop := map[string]bool{}
	for _, j := range jobs {
		name := strings.TrimPrefix(j.ID, copyName)
		drop[markName(name[:strings.LastIndex(name, ".")])] = true
	}
	return removeMarks(ctx, mon, func(name string) bool { return drop[name] })
}

// removeMarks removes the marks that match from all disks and volumes.
func removeMarks(ctx context.Context, mon *qmp.Monitor, match func(name string) bool) error {
	disks, err := blockNodes(ctx, mon)
	if err != nil {
		return err
	}
	for _, d := range disks {
		for _, m := range d.marks {
			if strings.HasPrefix(m.Name, markPrefix) && match(m.Name) {
				if err := removeMark(ctx, mon, d.node, m.Name); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// dropAllMarks removes all marks before the disks' contents are replaced. The marks would be
// wrong, and QEMU refuses to revert a disk that has any.
func dropAllMarks(ctx context.Context, mon *qmp.Monitor) error {
	return removeMarks(ctx, mon, func(string) bool { return true })
}

// closeTimeout is how long QEMU may take to close its disks.
const closeTimeout = 10 * time.Second

// closeDisks quits QEMU after the guest has exited, so that QEMU saves any marks in the images. If
// QEMU is killed before it finishes, only the marks are lost.
func (t *task) closeDisks(ctx context.Context, mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	disks, err := liveDisks(ctx, mon)
	if err != nil || !slices.ContainsFunc(disks, func(d copyDisk) bool { return len(d.marks) > 0 }) {
		return
	}
	for _ = mon.Quit(ctx); t.dir.alive() && ctx.Err() == nil; {
		delay.Sleep(ctx, 10*time.Millisecond)
	}
}
