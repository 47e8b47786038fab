package backup

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"strconv"
	"time"
)

const (
	// labelChanged is the sum of the changes since the full backup, in bytes, if the hypervisor has tracked them.
	labelChanged = "changed"
	// labelPlanned replaces a snapshot's time. Restic may start in a later hour than the one that the plan is for.
	labelPlanned = "planned"
)

// Disk is the content of a disk at one instant.
type Disk struct {
	Data io.ReaderAt
	// Size is in bytes. A backup pads the disk with zeros to a multiple of 1 MiB.
	Size int64
	// Changes calls emit, in ascending order, with the ranges that were written since the parent of the
	// Plan. It is nil if they are unknown. ChangedBytes is about their total length.
	Changes      func(emit func(offset, length int64) error) error
	ChangedBytes uint64
	// Check, if not nil, is called after the last read. Its error prevents the backup.
	Check func() error
	// Progress, if not nil, receives the bytes that have been read and an estimate of their total.
	Progress func(done, total uint64)
}

// MiB returns the size with which a disk of this many bytes is stored.
func MiB(bytes int64) uint64 { return uint64(bytes+1<<20-1) >> 20 }

// Series returns a name that differs between repositories. It separates the records of changes to a disk
// that is backed up to several.
func (r *Repository) Series() string {
	return fmt.Sprintf("%.6x", sha256.Sum256([]byte(r.location(r.namespace))))
}

// saveTracked backs up a disk, and adds its link and parent to labels. It reads only the changes if it can.
func (r *Repository) saveTracked(ctx context.Context, labels Labels, d *Disk, p Plan) (id string, added uint64, err error) {
	size := int64(MiB(d.Size) << 20)
	file, total, write := diskFile, uint64(size), d.writeAll
	labels[labelLink], labels[labelPlanned] = p.Link, p.at.UTC().Format(time.RFC3339Nano)
	// After that many changes, a chain would take much longer to restore than a full backup.
	if changed := p.changed + d.ChangedBytes; p.Parent != "" && d.Changes != nil && changed < uint64(size)/2 {
		labels[labelParent], labels[labelChanged] = p.Parent, strconv.FormatUint(changed, 10)
		file, total, write = changesFile, d.ChangedBytes, d.writeChanges
	}
	return r.save(ctx, labels, command{args: []string{"--force", "--stdin", "--stdin-filename", file}, feed: func(ctx context.Context, w io.Writer) error {
		buffer, done := make([]byte, 1<<20), uint64(0)
		err := write(w, func(offset, length int64) ([]byte, error) {
			data := buffer[:min(length, int64(len(buffer)))]
			stored := max(0, min(int64(len(data)), d.Size-offset))
			clear(data[stored:])
			if n, err := d.Data.ReadAt(data[:stored], offset); int64(n) < stored {
				return nil, fmt.Errorf("reading the disk at byte %d: %w", offset, err)
			}
			if done += uint64(len(data)); d.Progress != nil {
				d.Progress(done, max(done, total))
			}
			return data, ctx.Err()
		})
		if err == nil && d.Check != nil {
			return d.Check()
		}
		return err
	}})
}

// readRange returns the start of a range of a disk. The result is valid until the next call.
type readRange func(offset, length int64) ([]byte, error)

func (d *Disk) writeAll(w io.Writer, read readRange) error {
	for offset, size := int64(0), int64(MiB(d.Size)<<20); offset < size; {
		data, err := read(offset, size-offset)
		if err == nil {
			_, err = w.Write(data)
		}
		if err != nil {
			return err
		}
		offset += int64(len(data))
	}
	return nil
}

func (d *Disk) writeChanges(w io.Writer, read readRange) error {
	archive, next := tar.NewWriter(w), int64(0)
	err := d.Changes(func(offset, length int64) error {
		end := (offset + length + blockSize - 1) / blockSize * blockSize
		for next = max(next, offset/blockSize*blockSize); next < end; {
			data, err := read(next, end-next)
			for ; err == nil && len(data) > 0; data, next = data[blockSize:], next+blockSize {
				err = writeBlock(archive, uint64(next/blockSize), data[:blockSize])
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return archive.Close()
}

func writeBlock(archive *tar.Writer, index uint64, data []byte) error {
	err := archive.WriteHeader(&tar.Header{Name: strconv.FormatUint(index, 10), Size: blockSize, Mode: 0o600})
	if err == nil {
		_, err = archive.Write(data)
	}
	return err
}
