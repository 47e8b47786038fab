package lun

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
)

// A LUN starts with a table of slots, and the volume's data follows. Disks have no compare-and-swap,
// so a node claims a LUN by writing its volume's slot and then reading the table. It owns the LUN
// only if it sees no other slot. Of two contenders, at least one sees the other and withdraws.
const (
	slotBytes  = 4096
	slots      = 256
	dataOffset = slots * slotBytes
	// magic starts a slot. A JSON object and zeros follow.
	magic = "BERTH-LUN-1\n"
	// edgeBytes is the part at each end of a LUN in which every known format has its signature.
	edgeBytes = 4 << 20
)

// The states of a label, in order.
const (
	stateClaiming = "claiming"
	stateStaged   = "staged"
	stateReady    = "ready"
	// stateErasing keeps the LUN reserved until its data is gone.
	stateErasing = "erasing"
)

// label is the content of a slot.
type label struct {
	ID     string `json:"id"`
	Volume string `json:"volume"`
	State  string `json:"state"`
	Stage  string `json:"stage,omitempty"`
	Bytes  int64  `json:"bytes"`
	// Time is when a snapshot was taken, in Unix seconds.
	Time int64 `json:"time,omitempty"`
	// Reverting is set while a volume has only a part of a snapshot's content.
	Reverting bool `json:"reverting,omitempty"`
}

// disk is an open LUN.
type disk struct {
	*os.File
	wwid  string
	bytes int64
}

func openDisk(path, wwid string) (*disk, error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_DIRECT|unix.O_DSYNC, 0)
	if err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &disk{File: f, wwid: wwid, bytes: size}, nil
}

// capacity returns the size of the largest volume that fits.
func (d *disk) capacity() int64 { return max(0, d.bytes-dataOffset) &^ (1<<20 - 1) }

// withBuffer calls do with n zero bytes that are aligned for direct I/O.
func withBuffer(n int64, do func([]byte) error) error {
	buffer, err := unix.Mmap(-1, 0, int(n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	return errors.Join(do(buffer), unix.Munmap(buffer))
}

func (d *disk) labels() (all []label, err error) {
	if d.capacity() == 0 {
		return nil, nil
	}
	err = withBuffer(dataOffset, func(table []byte) error {
		if _, err := d.ReadAt(table, 0); err != nil {
			return fmt.Errorf("reading LUN %s: %w", d.wwid, err)
		}
		all = parseLabels(table)
		return nil
	})
	return all, err
}

// parseLabels skips damaged slots. Their LUN is then not blank, and is never reused.
func parseLabels(table []byte) (all []label) {
	for slot := range slices.Chunk(table, slotBytes) {
		var l label
		if text, ok := bytes.CutPrefix(slot, []byte(magic)); ok && json.Unmarshal(bytes.TrimRight(text, "\x00"), &l) == nil && l.ID != "" && l.Bytes > 0 {
			all = append(all, l)
		}
	}
	return all
}

// write stores a label. A label without a state clears its slot.
func (d *disk) write(l label) error {
	defer storage.Failpoint()
	return withBuffer(slotBytes, func(slot []byte) error {
		if l.State != "" {
			text, err := json.Marshal(l)
			if err != nil || len(magic)+len(text) > 512 { // a sector is written atomically
				return errors.Join(err, fmt.Errorf("the label of volume %s is too long", l.Volume))
			}
			copy(slot, magic+string(text))
		}
		_, err := d.WriteAt(slot, int64(crc32.ChecksumIEEE([]byte(l.ID))%slots)*slotBytes)
		return err
	})
}

// isBlank reports whether both ends of the LUN are zero.
func (d *disk) isBlank() (blank bool, err error) {
	n := min(edgeBytes, d.bytes)
	err = withBuffer(n, func(edge []byte) error {
		for _, offset := range []int64{0, d.bytes - n} {
			if _, err := d.ReadAt(edge, offset); err != nil {
				return fmt.Errorf("reading LUN %s: %w", d.wwid, err)
			}
			if blank = len(bytes.TrimLeft(edge, "\x00")) == 0; !blank {
				break
			}
		}
		return nil
	})
	return blank, err
}

// erase zeroes a range of the volume's data.
func (d *disk) erase(ctx context.Context, from, to int64, thick bool) error {
	if err := Zero(ctx, d.File, dataOffset+from, dataOffset+to, thick); err != nil {
		return fmt.Errorf("erasing LUN %s: %w", d.wwid, err)
	}
	return nil
}

// Zero zeroes a range of a device. It unmaps the range if the LUN can, unless thick is set.
func Zero(ctx context.Context, f *os.File, from, to int64, thick bool) error {
	const step = 1 << 30
	for ; from < to && ctx.Err() == nil; from += step {
		zero := func(mode uint32) error {
			return unix.Fallocate(int(f.Fd()), mode|unix.FALLOC_FL_KEEP_SIZE, from, min(step, to-from))
		}
		if thick || zero(unix.FALLOC_FL_PUNCH_HOLE) != nil {
			if err := zero(unix.FALLOC_FL_ZERO_RANGE); err != nil {
				return err
			}
		}
	}
	return errors.Join(context.Cause(ctx), f.Sync())
}
