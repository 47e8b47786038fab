package diskimage

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
)

// Flags of a hosted sparse extent (VMware's Virtual Disk Format 5.0).
const (
	vmdkZeroGrains = 1 << 2
	vmdkCompressed = 1 << 16
	vmdkMarkers    = 1 << 17
	// vmdkAtEnd is the offset of a grain directory that only the footer locates.
	vmdkAtEnd = 1<<64 - 1
	// grainMarker is the size of the position and length that precede a compressed grain.
	grainMarker = 12
)

// sparse is an extent whose grain directory points to grain tables, which point to grains.
type sparse struct {
	f *file
	// The sizes are in bytes. width is that of an entry.
	size, grain, perTable, width, directoryAt int64
	flags                                     uint32
	// tablesAt and grainsAt are the regions of an SEsparse extent, whose entries are indexes.
	tablesAt, grainsAt int64
	directory, table   table
}

func (l *sparse) checked(capacity int64) (layer, error) {
	switch {
	case l.grain < sector || l.grain > windowBytes || l.grain&(l.grain-1) != 0 || l.perTable < 1 || l.perTable > 4096:
		return nil, invalid("invalid grain size of %d bytes, with %d grains in a table", l.grain, l.perTable)
	case capacity < l.size:
		return nil, invalid("the extent has %d bytes, but the descriptor specifies %d", capacity, l.size)
	}
	_, err := l.directory.entry(l.f, l.directoryAt, max(l.size-1, 0)/(l.grain*l.perTable), l.width)
	return l, err
}

// openSparse opens an extent of Workstation, or a stream-optimized one.
func openSparse(f *file, size int64) (layer, error) {
	h, err := f.read(0, sector)
	if err != nil {
		return nil, err
	}
	if v := le.Uint32(h[4:]); string(h[:4]) != "KDMV" || v < 1 || v > 3 {
		return nil, invalid("the file is not a sparse extent, or is encrypted")
	}
	if le.Uint64(h[56:]) == vmdkAtEnd {
		if h, err = f.read(f.size-2*sector, sector); err != nil || string(h[:4]) != "KDMV" {
			return nil, invalid("image is truncated: the footer is missing")
		}
	}
	l := &sparse{f: f, size: size, flags: le.Uint32(h[8:]), grain: sectors(le.Uint64(h[20:])), perTable: int64(le.Uint32(h[44:])), width: 4, directoryAt: sectors(le.Uint64(h[56:]))}
	if l.flags&vmdkCompressed != 0 && l.flags&vmdkMarkers == 0 {
		return nil, invalid("compressed grains without markers are not supported")
	}
	checked, err := l.checked(sectors(le.Uint64(h[12:])))
	if err == nil && l.flags&vmdkCompressed != 0 {
		err = l.checkLastGrain()
	}
	return checked, err
}

// checkLastGrain detects a truncated stream without a footer, as QEMU writes it. Its grains are in ascending order.
func (l *sparse) checkLastGrain() error {
	const maxTables = 1 << 15 // bounds the time
	last := max(l.size-1, 0) / (l.grain * l.perTable)
	for i := last; i >= max(0, last-maxTables); i-- {
		entry, err := l.directory.entry(l.f, l.directoryAt, i, l.width)
		if err != nil {
			return err
		} else if le.Uint32(entry) <= 1 {
			continue
		}
		table, at := l.f.readUpTo(int64(le.Uint32(entry))*sector, l.perTable*l.width), int64(0)
		for ; len(table) >= 4; table = table[4:] {
			at = max(at, int64(le.Uint32(table)))
		}
		if at > 1 {
			_, err := l.f.read(at*sector, grainMarker)
			return err
		}
	}
	return nil
}

// openCOWD opens a snapshot on VMFS 5 or NFS.
func openCOWD(f *file, size int64) (layer, error) {
	h, err := f.read(0, sector)
	if err != nil || string(h[:4]) != "COWD" {
		return nil, invalid("the file is not a VMFS sparse extent")
	}
	field := func(at int) int64 { return int64(le.Uint32(h[at:])) * sector }
	return (&sparse{f: f, size: size, grain: field(16), perTable: 4096, width: 4, directoryAt: field(20)}).checked(field(12))
}

// openSESparse opens a snapshot on VMFS 6. VMware does not document the format, so anything unusual is rejected.
func openSESparse(f *file, size int64) (layer, error) {
	h, err := f.read(0, sector)
	if err != nil || le.Uint64(h) != 0xcafebabe {
		return nil, invalid("the file is not an SEsparse extent")
	}
	field := func(i int) uint64 { return le.Uint64(h[8*i:]) }
	if field(1) != 2<<32|1 || field(3) != 8 || field(4) != 64 || field(5) != 0 {
		return nil, unsupportedImage("this version of SEsparse is not supported", "delete the VM's snapshots first")
	}
	state, err := f.read(sectors(field(10)), 32)
	if err != nil || le.Uint64(state) != 0xcafecafe || le.Uint64(state[24:]) != 0 {
		return nil, unsupportedImage("the snapshot was not closed cleanly", "shut the VM down, and copy its files again")
	}
	l := &sparse{f: f, size: size, grain: 8 * sector, perTable: 4096, width: 8, directoryAt: sectors(field(16)), tablesAt: sectors(field(18)), grainsAt: sectors(field(24))}
	return l.checked(sectors(field(2)))
}

// locate returns the offset of a table or a grain, which is 0 if it is in the parent and -1 if it is zero.
func (l *sparse) locate(entry []byte, isTable bool) (int64, error) {
	if l.width == 4 {
		at := int64(le.Uint32(entry))
		if at == 1 && l.flags&vmdkZeroGrains != 0 {
			return -1, nil
		}
		return at * sector, nil
	}
	switch e := le.Uint64(entry); {
	case e == 0:
		return 0, nil
	case isTable && e>>32 == 1<<28:
		return l.tablesAt + int64(uint32(e))*l.perTable*l.width, nil
	case !isTable && (e>>60 == 1 || e>>60 == 2): // unmapped or zeroed
		return -1, nil
	case !isTable && e>>60 == 3: // the low 12 bits of the index come first
		return l.grainsAt + int64(min(e>>48&0xfff|e&(1<<48-1)<<12, 1<<48))*l.grain, nil
	}
	return 0, invalid("the extent has the invalid table entry %#x", le.Uint64(entry))
}

func (l *sparse) lookup(off int64) (span, error) {
	index, at, n := off/l.grain, l.directoryAt, int64(0)
	for _, level := range []struct {
		cache        *table
		index, bytes int64
	}{{&l.directory, index / l.perTable, l.grain * l.perTable}, {&l.table, index % l.perTable, l.grain}} {
		entry, err := level.cache.entry(l.f, at, level.index, l.width)
		if err == nil {
			at, err = l.locate(entry, level.cache == &l.directory)
		}
		if n = level.bytes - off%level.bytes; err != nil || at == 0 {
			return span{n: n}, err
		} else if at < 0 {
			return span{kind: zero, n: n}, nil
		}
	}
	if l.flags&vmdkCompressed == 0 {
		return span{kind: stored, n: n, f: l.f, at: at + off%l.grain}, nil
	}
	marker, err := l.f.read(at, grainMarker)
	if err != nil {
		return span{}, err
	}
	if position := sectors(le.Uint64(marker)); position != index*l.grain {
		return span{}, invalid("the image is corrupt: the table's entry for offset %d points to the grain for offset %d", index*l.grain, position)
	}
	length := min(int64(le.Uint32(marker[8:])), 2*windowBytes)
	return span{kind: zlibbed, n: n, f: l.f, at: at + grainMarker, length: length, size: min(l.grain, l.size-index*l.grain), skip: off % l.grain}, nil
}

// CopyStream is Disk.Copy for a stream-optimized VMDK that can be read only once, as vSphere exports it. Its size
// must be limit, or less than 1 MiB smaller. The stream must have a footer, which shows that it is complete.
func CopyStream(ctx context.Context, r io.Reader, limit int64, emit func(off int64, data []byte, done int64) error) error {
	in := &vmdkStream{r: bufio.NewReaderSize(r, 1<<20)}
	h := in.next(sector)
	size, grain := sectors(le.Uint64(h[12:])), sectors(le.Uint64(h[20:]))
	switch {
	case in.err != nil:
		return in.err
	case string(h[:4]) != "KDMV" || le.Uint32(h[8:])&(vmdkCompressed|vmdkMarkers) != vmdkCompressed|vmdkMarkers:
		return invalid("the export is not a stream-optimized VMDK")
	case size > limit || size <= limit-1<<20 || grain < 4<<10 || grain > windowBytes || grain&(grain-1) != 0:
		return invalid("the export has %d bytes in grains of %d, but the disk has %d", size, grain, limit)
	}
	in.skip(sectors(le.Uint64(h[64:])) - sector)
	return expand(ctx, emit, func(submit func(window) error) error {
		const endMarker, footerMarker = 0, 3
		for complete := false; ; {
			marker := in.next(grainMarker)
			value, length := sectors(le.Uint64(marker)), int64(le.Uint32(marker[8:]))
			if length > 2*windowBytes || length > 0 && (value >= size || value%grain != 0) {
				return invalid("the export has an invalid grain at offset %d", value)
			}
			data := in.next((grainMarker+length+sector-1)/sector*sector - grainMarker)
			switch {
			case in.err != nil:
				return in.err
			case length > 0:
				n := min(grain, size-value)
				s := span{kind: zlibbed, n: n, size: n, f: &file{bytes.NewReader(data), length}, length: length}
				in.err = submit(window{value, n, []piece{{value, s}}})
			case le.Uint32(data) == endMarker && complete:
				return nil
			case le.Uint32(data) == endMarker:
				return invalid("the export is truncated: the footer is missing")
			default:
				complete = le.Uint32(data) == footerMarker
				in.skip(value)
			}
		}
	})
}

// vmdkStream is a reader that yields zeros after its first error.
type vmdkStream struct {
	r   *bufio.Reader
	err error
}

func (s *vmdkStream) next(n int64) []byte {
	b := make([]byte, n)
	if s.err == nil {
		_, err := io.ReadFull(s.r, b)
		s.fail(err)
	}
	return b
}

func (s *vmdkStream) skip(n int64) {
	if s.err == nil {
		_, err := io.CopyN(io.Discard, s.r, max(n, 0))
		s.fail(err)
	}
}

func (s *vmdkStream) fail(err error) {
	if s.err = err; errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		s.err = invalid("the export is truncated")
	}
}
