package diskimage

import (
	"context"
	"fmt"
	"io"
)

// Limits of a Disk.
const (
	maxChain     = 64
	maxDiskBytes = 64 << 40
)

// Part is a file of a disk.
type Part struct {
	// Name is for errors.
	Name string
	Data io.ReaderAt
	Size int64
	// Open returns a file that this one references. It must refuse files that the image may not read.
	Open func(name string) (*Part, error)
	// Hole, unless nil, returns the length of the hole at an offset, or else that of the data. A length may be too short.
	Hole func(off int64) (n int64, hole bool)
}

func (p *Part) file() *file { return &file{r: p.Data, size: p.Size} }

// Disk is the content that a guest sees in an image with its extents and parents. It is not safe for concurrent use.
type Disk struct {
	// Size is in bytes.
	Size int64
	// Parents is the number of images below the top one.
	Parents int

	layer  layer
	parent *Disk
	// cid identifies the content of a VMDK.
	cid string
}

// layer is one image of a chain.
type layer interface {
	// lookup describes at least one byte, starting at off.
	lookup(off int64) (span, error)
}

type spanKind uint8

const (
	inParent spanKind = iota
	zero
	stored
	// The other kinds are compressed.
	deflated
	zlibbed
	zstandard
)

// span is a range of a disk whose n bytes are stored in the same way.
type span struct {
	kind spanKind
	n    int64
	// The bytes are at an offset in a file. Compressed ones take up to length bytes there, which expand to
	// size bytes. The span starts after skip of those.
	f                      *file
	at, length, size, skip int64
}

// OpenDisk opens a raw, qcow2 or VMDK image. An empty format is detected, which is unsafe for a raw image that a
// guest has written. A rejected image produces an Invalid error.
func OpenDisk(p *Part, format Format) (*Disk, error) { return openDisk(p, format, 0) }

func openDisk(p *Part, format Format, depth int) (d *Disk, err error) {
	if depth > maxChain {
		return nil, invalid("the chain has more than %d parents, or a loop", maxChain)
	}
	if format == "" && isVMDK(p.file()) {
		format = VMDK
	} else if format == "" {
		format, err = p.file().detect()
	}
	switch {
	case err != nil:
	case format == "" && string(p.file().readUpTo(max(p.Size-sector, 0), 8)) == "conectix":
		err = unsupportedImage("the file is a fixed VHD image", "convert it to qcow2 or raw first (qemu-img convert -f vpc)")
	case format == Raw || format == "" || format == ISO:
		d = &Disk{Size: p.Size, layer: flat{p, 0}}
	case format == QCOW2:
		d, err = openQCOW2Disk(p, depth)
	case format == VMDK:
		d, err = openVMDK(p, depth)
	default:
		err = unsupportedImage(fmt.Sprintf("the format %.20q is not supported", format), "convert it to qcow2 or raw first (qemu-img convert)")
	}
	if err == nil && (d.Size <= 0 || d.Size > maxDiskBytes) {
		err = invalid("the disk has %d bytes; the limit is %d TiB", d.Size, maxDiskBytes>>40)
	}
	if err != nil && depth < 2 { // a longer path of names would hide the cause
		err = fmt.Errorf("%s: %w", p.Name, err)
	}
	return d, err
}

// openParent opens the parent that an image names.
func (d *Disk) openParent(child *Part, name string, format Format, depth int) error {
	p, err := child.Open(name)
	if err != nil {
		return fmt.Errorf("its parent is unavailable: %w", err)
	}
	if format == "" { // a guest may have written a header to a raw parent, which must not name other files
		probed := *p
		probed.Open = func(string) (*Part, error) {
			return nil, unsupportedImage(fmt.Sprintf("%s does not record the format of its parent, so the parent cannot name other files", child.Name), "record the format with qemu-img rebase -u -b PARENT -F FORMAT")
		}
		p = &probed
	}
	if d.parent, err = openDisk(p, format, depth+1); err == nil {
		d.Parents = d.parent.Parents + 1
	}
	return err
}

// lookup describes 1 to n bytes at off, which are not in the parent.
func (d *Disk) lookup(off, n int64) (span, error) {
	if d == nil || off >= d.Size {
		return span{kind: zero, n: n}, nil
	}
	s, err := d.layer.lookup(off)
	if s.n = min(s.n, n, d.Size-off); err == nil && s.kind == inParent {
		return d.parent.lookup(off, s.n)
	}
	return s, err
}

// Copy passes the disk's content to emit, in any order and without most of its zeros. The offsets are multiples
// of 4 KiB. done is the number of bytes that have been examined. emit must not keep data, and its calls do not overlap.
func (d *Disk) Copy(ctx context.Context, emit func(off int64, data []byte, done int64) error) error {
	return expand(ctx, emit, func(submit func(window) error) error {
		for start := int64(0); start < d.Size; {
			w := window{off: start, n: min(windowBytes, d.Size-start)}
			at := start
			for at < start+w.n {
				s, err := d.lookup(at, d.Size-at)
				if err != nil {
					return err
				}
				if s.kind != zero {
					s.n = min(s.n, start+w.n-at)
					w.add(at, s)
				}
				at += s.n
			}
			if err := submit(w); err != nil {
				return err
			}
			start = max(start+w.n, at/windowBytes*windowBytes)
		}
		return nil
	})
}

// flat is the content of a file from an offset on.
type flat struct {
	*Part
	start int64
}

func (l flat) lookup(off int64) (span, error) {
	s := span{kind: stored, f: l.file(), at: l.start + off, n: maxDiskBytes}
	if l.Hole != nil {
		n, hole := l.Hole(s.at)
		if s.n = max(n, 1); hole {
			s.kind = zero
		}
	}
	return s, nil
}
