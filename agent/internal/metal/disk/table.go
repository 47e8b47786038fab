package disk

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/berthd/berth/problem"
)

// ConfigOverhead is the maximum space that Finish needs for alignment and the backup GPT, in
// addition to the image and the config drive.
const ConfigOverhead = 4 * mib

const (
	maxGPTEntries = mib // bytes
	mbrEntries    = 446
	mbrProtective = 0xee
	mbrLinux      = 0x83
)

// gptLinux is the type GUID of a Linux file system partition, in its on-disk byte order.
const gptLinux = "\xaf\x3d\xc6\x0f\x83\x84\x72\x47\x8e\x79\x3d\x69\xd8\x47\x7d\xe4"

var le = binary.LittleEndian

// write is a pending change to a disk.
type write struct {
	offset int64
	data   []byte
}

// Finish adapts a freshly written image of imageSize bytes to the disk. It moves the backup GPT to
// the end, and stores configDrive, unless it is empty, in a new last partition. The space in between
// stays free for the root partition to grow into.
func (d *Device) Finish(imageSize int64, configDrive []byte) error {
	writes, err := layout{d, d.Size, d.SectorSize, imageSize}.plan(configDrive)
	if err != nil {
		return err
	}
	for _, w := range writes {
		if _, err := d.WriteAt(w.data, w.offset); err != nil {
			return err
		}
	}
	return d.Sync()
}

// layout is a disk that starts with an image. The image's partition table is untrusted.
type layout struct {
	r                       io.ReaderAt
	size, sector, imageSize int64
}

func (l layout) read(off, n int64) ([]byte, error) {
	if off < 0 || off > l.imageSize-n {
		return nil, badTable("the table extends outside the image")
	}
	p := make([]byte, n)
	_, err := l.r.ReadAt(p, off)
	return p, err
}

func badTable(reason string) error {
	return problem.New(problem.Invalid, "", "cannot use the image's partition table: %s", reason).
		WithRemedy("use a whole-disk image with a GPT or MBR, built for the disk's sector size")
}

func (l layout) plan(config []byte) ([]write, error) {
	config = slices.Concat(config, make([]byte, -len(config)&(mib-1)))
	mbr, err := l.read(0, min(512, l.imageSize))
	if err != nil {
		return nil, err
	}
	if len(mbr) < 512 || string(mbr[510:]) != "\x55\xaa" {
		if len(config) > 0 {
			return nil, badTable("the image has no partition table, but the config drive needs a partition")
		}
		return nil, nil
	}
	entries := slices.Collect(slices.Chunk(mbr[mbrEntries:510], 16))
	if i := slices.IndexFunc(entries, func(e []byte) bool { return e[4] == mbrProtective }); i >= 0 {
		// A hybrid MBR's protective entry does not span the disk, and stays as it is.
		if !slices.ContainsFunc(entries, func(e []byte) bool { return e[4] != 0 && e[4] != mbrProtective }) {
			le.PutUint32(entries[i][12:], uint32(min(l.size/l.sector-1, math.MaxUint32)))
		}
		writes, err := l.planGPT(config)
		return append(writes, write{0, mbr}), err
	}
	if l.sector != 512 {
		return nil, badTable("an MBR is supported only on disks with 512-byte sectors")
	}
	if len(config) == 0 {
		return nil, nil
	}
	start, err := l.addToMBR(entries, int64(len(config)))
	return []write{{start, config}, {0, mbr}}, err
}

// place returns the offset for a config partition of the given length, between the offsets used
// and end.
func (l layout) place(length, used, end int64) (int64, error) {
	start := (end - length) / mib * mib
	if start < max(used, l.imageSize) {
		return 0, problem.New(problem.Invalid, "", "no space for the config drive after the image's partitions").WithRemedy("use a larger disk")
	}
	return start, nil
}

func (l layout) addToMBR(entries [][]byte, length int64) (int64, error) {
	var used int64
	var free []byte
	for _, e := range slices.Backward(entries) {
		if e[4] == 0 {
			free = e
		} else {
			used = max(used, (int64(le.Uint32(e[8:]))+int64(le.Uint32(e[12:])))*l.sector)
		}
	}
	if free == nil {
		return 0, badTable("all four primary partitions are in use, and the config drive needs one")
	}
	start, err := l.place(length, used, min(l.size, math.MaxUint32*l.sector))
	copy(free, []byte{0, 0xfe, 0xff, 0xff, mbrLinux, 0xfe, 0xff, 0xff})
	le.PutUint32(free[8:], uint32(start/l.sector))
	le.PutUint32(free[12:], uint32(length/l.sector))
	return start, err
}

// gpt is a primary GPT (UEFI specification, section 5.3).
type gpt struct {
	header, entries []byte
	entrySize       int
}

// Offsets in a GPT header.
const (
	gptHeaderSize = 12
	gptHeaderCRC  = 16
	gptSelf       = 24
	gptOther      = 32
	gptLastUsable = 48
	gptEntriesAt  = 72
	gptEntryCount = 80
	gptEntrySize  = 84
	gptEntriesCRC = 88
)

func (l layout) readGPT() (*gpt, error) {
	h, err := l.read(l.sector, l.sector)
	if err != nil {
		return nil, err
	}
	length, count, entrySize := int64(le.Uint32(h[gptHeaderSize:])), uint64(le.Uint32(h[gptEntryCount:])), uint64(le.Uint32(h[gptEntrySize:]))
	entriesAt := le.Uint64(h[gptEntriesAt:])
	switch {
	case string(h[:8]) != "EFI PART":
		return nil, badTable("the disk's second sector has no GPT header")
	case length < 92 || length > l.sector || entrySize < 128 || count == 0 || count*entrySize > maxGPTEntries || entriesAt < 2 || entriesAt > uint64(l.imageSize/l.sector):
		return nil, badTable("the GPT header is invalid")
	}
	g := &gpt{header: h, entrySize: int(entrySize)}
	if g.entries, err = l.read(int64(entriesAt)*l.sector, int64(count*entrySize)); err != nil {
		return nil, err
	}
	if !bytes.Equal(h, g.encodeHeader(1, le.Uint64(h[gptOther:]), entriesAt)) {
		return nil, badTable("a GPT checksum is wrong")
	}
	return g, nil
}

// encodeHeader returns a copy of the header with the given sector numbers and current checksums.
func (g *gpt) encodeHeader(self, other, entriesAt uint64) []byte {
	h := slices.Clone(g.header)
	le.PutUint64(h[gptSelf:], self)
	le.PutUint64(h[gptOther:], other)
	le.PutUint64(h[gptEntriesAt:], entriesAt)
	le.PutUint32(h[gptEntriesCRC:], crc32.ChecksumIEEE(g.entries))
	le.PutUint32(h[gptHeaderCRC:], 0)
	le.PutUint32(h[gptHeaderCRC:], crc32.ChecksumIEEE(h[:le.Uint32(h[gptHeaderSize:])]))
	return h
}

func (l layout) planGPT(config []byte) ([]write, error) {
	g, err := l.readGPT()
	if err != nil {
		return nil, err
	}
	sector := uint64(l.sector)
	last := uint64(l.size)/sector - 1
	backupAt := last - (uint64(len(g.entries))+sector-1)/sector
	entriesAt := le.Uint64(g.header[gptEntriesAt:])
	used := entriesAt + last - backupAt // sectors
	var free []byte
	for e := range slices.Chunk(g.entries, g.entrySize) {
		if !isZero(e[:16]) {
			used = max(used, min(le.Uint64(e[40:]), last)+1)
		} else if free == nil {
			free = e
		}
	}
	if used > backupAt {
		return nil, badTable("the partitions extend beyond the disk")
	}
	var writes []write
	if old := le.Uint64(g.header[gptOther:]); old >= used && old < last {
		writes = append(writes, write{int64(old * sector), make([]byte, sector)})
	}
	if len(config) > 0 {
		if free == nil {
			return nil, badTable("all GPT entries are in use, and the config drive needs one")
		}
		start, err := l.place(int64(len(config)), int64(used*sector), int64(backupAt*sector))
		if err != nil {
			return nil, err
		}
		setConfigEntry(free, uint64(start)/sector, uint64(len(config))/sector)
		writes = append(writes, write{start, config})
	}
	le.PutUint64(g.header[gptLastUsable:], backupAt-1)
	return append(writes,
		write{int64(backupAt * sector), g.entries}, write{int64(last * sector), g.encodeHeader(last, 1, backupAt)},
		write{int64(entriesAt * sector), g.entries}, write{l.sector, g.encodeHeader(1, last, entriesAt)}), nil
}

func setConfigEntry(e []byte, first, sectors uint64) {
	clear(e)
	copy(e, gptLinux)
	_, _ = rand.Read(e[16:32])
	e[23], e[24] = e[23]&0x0f|0x40, e[24]&0x3f|0x80 // a version 4 GUID
	le.PutUint64(e[32:], first)
	le.PutUint64(e[40:], first+sectors-1)
	for i, c := range "config-2" {
		le.PutUint16(e[56+2*i:], uint16(c))
	}
}

func isZero(p []byte) bool { return len(p) == 0 || p[0] == 0 && bytes.Equal(p[1:], p[:len(p)-1]) }
