package hostdisk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// MinMiB is the size of the smallest usable disk.
	MinMiB = 5 << 10
	// edgeBytes is how much of the start and the end of an empty disk must be zero.
	edgeBytes = 1 << 20
	// labelPrefix precedes the OSD's UUID at the start of its disk.
	labelPrefix = "bluestore block device\n"
	// readTimeout limits the wait for a failing disk.
	readTimeout = 30 * time.Second
)

// Label returns the disk's size, and the UUID of the OSD on it or "". The OSD may be running.
func (d Disk) Label(ctx context.Context) (osd string, sizeMiB uint64, _ error) {
	if d.foreign {
		sectors, _ := strconv.ParseUint(attribute(d.sys, "size"), 10, 64) // of 512 bytes, on every disk
		return "", sectors >> 11, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, errors.New("the disk does not respond"))
	defer cancel()
	var size int64
	head := make([]byte, len(labelPrefix)+36)
	err := storage.Abandonable(ctx, func() error {
		f, err := os.Open(d.Path)
		if err != nil {
			return err
		}
		defer f.Close()
		if size, err = f.Seek(0, io.SeekEnd); err == nil && size >= int64(len(head)) {
			_, err = f.ReadAt(head, 0)
		}
		return err
	})
	if err != nil {
		return "", 0, err
	}
	if id, found := strings.CutPrefix(string(head), labelPrefix); found && uuid.Validate(id) == nil {
		osd = id
	}
	return osd, uint64(size >> 20), nil
}

// Inspect describes the disk. It briefly opens the disk exclusively.
func (d Disk) Inspect(ctx context.Context) *berthv1.HostDisk {
	osd, size, err := d.Label(ctx)
	out := d.Describe(size)
	switch {
	case err != nil:
	case d.excluded != "":
		out.Unusable = d.excluded
	case size < MinMiB:
		out.Unusable = fmt.Sprintf("smaller than %d GiB", MinMiB>>10)
	case osd != "":
		out.Content, err = "Ceph OSD "+osd, d.checkUnused()
	default:
		out.Content, err = d.content(ctx)
		err = cmp.Or(d.checkUnused(), err)
	}
	if err != nil {
		out.Unusable = strings.ToValidUTF8(err.Error(), "")
	}
	return out
}

// Describe returns the disk without its state.
func (d Disk) Describe(sizeMiB uint64) *berthv1.HostDisk {
	return &berthv1.HostDisk{Name: d.Name, Device: d.Path, Model: d.Model, SizeMib: sizeMiB}
}

var errInUse = errors.New("mounted or in use")

// openExclusive fails if a filesystem, swap, RAID, LVM or an OSD has claimed the disk or a partition of it.
func (d Disk) openExclusive(mode int) (*os.File, error) {
	f, err := os.OpenFile(d.Path, mode|unix.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, errInUse
	}
	return f, err
}

func (d Disk) checkUnused() error {
	if d.sys != "" {
		switch holders, _ := os.ReadDir(filepath.Join(d.sys, "holders")); {
		case len(holders) > 0:
			return errors.New("in use by " + holders[0].Name())
		case attribute(d.sys, "ro") == "1":
			return errors.New("read-only")
		case attribute(d.sys, "partition") != "":
			return errors.New("a partition, not a whole disk")
		}
	}
	f, err := d.openExclusive(os.O_RDONLY)
	if err != nil {
		return err
	}
	return f.Close()
}

// content describes the data on the disk, or returns "" if there is none.
func (d Disk) content(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, readTimeout, errors.New("the disk does not respond"))
	defer cancel()
	out, err := storage.Run(ctx, "wipefs", "--no-act", "--noheadings", "--output=TYPE,UUID", "--", d.Path)
	if err != nil {
		return "", err
	}
	var found []string
	for line := range strings.Lines(strings.ToValidUTF8(string(out), "")) {
		found = append(found, strings.Join(strings.Fields(line), " "))
	}
	if len(found) > 0 {
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(found))), ", "), nil
	}
	if partitions, _ := filepath.Glob(filepath.Join(d.sys, "*/partition")); d.sys != "" && len(partitions) > 0 {
		return "partitions", nil
	}
	blank := false
	if err := storage.Abandonable(ctx, func() (err error) { blank, err = d.edgesBlank(); return err }); err != nil || blank {
		return "", err
	}
	return "unknown format", nil
}

func (d Disk) edgesBlank() (bool, error) {
	f, err := os.Open(d.Path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	data := make([]byte, 2*edgeBytes)
	if err == nil {
		_, err = f.ReadAt(data[:edgeBytes], 0)
	}
	if err == nil {
		_, err = f.ReadAt(data[edgeBytes:], size-edgeBytes)
	}
	return len(bytes.TrimLeft(data, "\x00")) == 0, err
}
