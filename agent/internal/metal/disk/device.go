// Package disk finds, erases and partitions the disks of a machine. Only the ramdisk uses it.
// A Device may also be a regular file, which is how tests exercise the same code.
package disk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	mib = 1 << 20
	// directAlignment satisfies O_DIRECT on every disk.
	directAlignment = 4096
	// step bounds one zeroing or discarding call, so that slow disks still show progress.
	step = 256 * mib
)

// Device is a disk that is open for writing. ReadAt and WriteAt are safe for concurrent use.
type Device struct {
	// Size and SectorSize (the logical block size) are in bytes.
	Size, SectorSize int64

	file *os.File
	// direct bypasses the page cache. It is nil if the file system does not support that.
	direct *os.File
	block  bool
}

// Open opens a disk exclusively. It fails if the disk is mounted or part of an active array.
func Open(path string) (*Device, error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_EXCL, 0)
	if err != nil {
		return nil, err
	}
	d := &Device{file: f, SectorSize: 512}
	if err := d.measure(); err != nil {
		return nil, errors.Join(fmt.Errorf("reading the size of %s: %w", path, err), f.Close())
	}
	d.direct, _ = os.OpenFile(path, os.O_RDWR|unix.O_DIRECT, 0)
	return d, nil
}

func (d *Device) measure() error {
	info, err := d.file.Stat()
	if err != nil {
		return err
	}
	if d.block = info.Mode()&os.ModeDevice != 0; d.block {
		size, err := unix.IoctlGetUint32(d.fd(), unix.BLKSSZGET)
		if err != nil {
			return err
		}
		d.SectorSize = int64(size)
	}
	d.Size, err = d.file.Seek(0, io.SeekEnd)
	return err
}

func (d *Device) fd() int { return int(d.file.Fd()) }

// fileFor returns the O_DIRECT file if alignment allows it. Progress then reflects the disk rather
// than the page cache, which on a large server could hold the whole image.
func (d *Device) fileFor(p []byte, off int64) *os.File {
	if d.direct != nil && (uintptr(unsafe.Pointer(unsafe.SliceData(p)))|uintptr(len(p))|uintptr(off))%directAlignment == 0 {
		return d.direct
	}
	return d.file
}

// ReadAt implements io.ReaderAt.
func (d *Device) ReadAt(p []byte, off int64) (int, error) { return d.fileFor(p, off).ReadAt(p, off) }

// WriteAt implements io.WriterAt. It never grows a file.
func (d *Device) WriteAt(p []byte, off int64) (int, error) {
	if off < 0 || off > d.Size-int64(len(p)) {
		return 0, fmt.Errorf("%d bytes at offset %d exceed the disk's %d bytes", len(p), off, d.Size)
	}
	return d.fileFor(p, off).WriteAt(p, off)
}

// Sync flushes all writes to stable storage.
func (d *Device) Sync() error { return d.file.Sync() }

// Close asks the kernel to reread the partition table, and closes the disk.
func (d *Device) Close() error {
	if d.direct != nil {
		_ = d.direct.Close()
	}
	if d.block {
		_ = unix.IoctlSetInt(d.fd(), unix.BLKRRPART, 0) // fails on disks that cannot have partitions
	}
	return d.file.Close()
}

// Zero makes a range read as zeros, using the disk's own command where it has one. It calls
// advance with the number of bytes of each completed part.
func (d *Device) Zero(ctx context.Context, off, length int64, advance func(int64)) error {
	return inSteps(ctx, off, length, advance, func(off, n int64) error {
		// Unlike a discard, both modes guarantee zeros. PUNCH_HOLE succeeds only if the disk can
		// zero quickly.
		for _, mode := range []uint32{unix.FALLOC_FL_PUNCH_HOLE, unix.FALLOC_FL_ZERO_RANGE} {
			if unix.Fallocate(d.fd(), mode|unix.FALLOC_FL_KEEP_SIZE, off, n) == nil {
				return nil
			}
		}
		return d.overwrite(off, n)
	})
}

// overwrite writes zeros to every block of a range.
func (d *Device) overwrite(off, length int64) error {
	zeros := make([]byte, min(length, 4*mib))
	for end := off + length; off < end; off += int64(len(zeros)) {
		if _, err := d.WriteAt(zeros[:min(int64(len(zeros)), end-off)], off); err != nil {
			return err
		}
	}
	return nil
}

func inSteps(ctx context.Context, off, length int64, advance func(int64), do func(off, n int64) error) error {
	for end := off + length; off < end; off += step {
		if err := ctx.Err(); err != nil {
			return err
		}
		n := min(step, end-off)
		if err := do(off, n); err != nil {
			return err
		}
		advance(n)
	}
	return nil
}

// ioctl issues a request whose argument is a pointer, and returns the call's result.
func (d *Device) ioctl(request uintptr, arg unsafe.Pointer) (uintptr, error) {
	r, _, errno := unix.Syscall(unix.SYS_IOCTL, d.file.Fd(), request, uintptr(arg))
	if errno != 0 {
		return 0, errno
	}
	return r, nil
}
