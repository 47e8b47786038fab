package disk

import (
	"context"
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/metal/order"
)

// signatureSpan covers the signatures at either end of a disk or partition, including a whole
// LUKS2 header.
const signatureSpan = 16 * mib

// Extent is a range of a disk, in bytes.
type Extent struct{ Offset, Length int64 }

// Clean erases the disk, including the given partitions, and returns a description of the method
// used. progress receives byte counts as in order.Progress.
func (d *Device) Clean(ctx context.Context, method order.Method, partitions []Extent, progress func(done, total int64)) (string, error) {
	var done int64
	advance := func(n int64) {
		done += n
		progress(done, d.Size)
	}
	summary, err := "erased partition tables and signatures", error(nil)
	switch method {
	case order.Metadata:
	case order.Discard:
		summary, err = d.discard(ctx, advance)
	case order.SecureErase:
		progress(0, 0)
		summary, err = d.secureErase(ctx, advance)
	default:
		return "", fmt.Errorf("unknown cleaning method %q", method)
	}
	if err != nil {
		return "", err
	}
	// Discarded and cryptographically erased blocks need not read as zeros.
	return summary, d.EraseMetadata(ctx, partitions)
}

// EraseMetadata zeroes both ends of each partition and of the disk. The partition table is erased
// last, so that an interrupted erase can be repeated.
func (d *Device) EraseMetadata(ctx context.Context, partitions []Extent) error {
	for _, extents := range [][]Extent{partitions, {{0, d.Size}}} {
		for _, e := range extents {
			length := min(e.Length, d.Size-e.Offset)
			span := min(signatureSpan, length)
			for _, off := range []int64{e.Offset + length - span, e.Offset} {
				if err := d.Zero(ctx, off, span, func(int64) {}); err != nil {
					return err
				}
			}
		}
		if err := d.Sync(); err != nil {
			return err
		}
	}
	return nil
}

func (d *Device) discard(ctx context.Context, advance func(int64)) (string, error) {
	err := d.discardAll(ctx, unix.BLKDISCARD, advance)
	if unsupported(err) {
		return "zeroed every block, because the disk cannot discard", d.Zero(ctx, 0, d.Size, advance)
	}
	return "discarded every block", err
}

func (d *Device) discardAll(ctx context.Context, request uintptr, advance func(int64)) error {
	return inSteps(ctx, 0, d.Size, advance, func(off, n int64) error {
		_, err := d.ioctl(request, unsafe.Pointer(&[2]int64{off, n}))
		return err
	})
}

func (d *Device) secureErase(ctx context.Context, advance func(int64)) (string, error) {
	if summary, err := d.formatNVMe(); !unsupported(err) {
		return summary, err
	}
	if err := d.discardAll(ctx, unix.BLKSECDISCARD, advance); !unsupported(err) {
		return "securely discarded every block", err
	}
	return "overwrote every block with zeros, because no erase command is available for the disk",
		inSteps(ctx, 0, d.Size, advance, d.overwrite)
}

func unsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.ENOTTY)
}
