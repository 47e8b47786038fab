package diskimage

import (
	"bytes"
	"encoding/hex"
	"strings"
)

const isoDescriptor = 16 * 2048

// inspectISO checks that the volume is complete.
func inspectISO(f *file) (*Info, error) {
	d, err := f.read(isoDescriptor, 2048)
	if err != nil {
		return nil, err
	}
	if volume := int64(le.Uint32(d[80:])) * int64(le.Uint16(d[128:])); volume > f.size {
		return nil, invalid("image is truncated: the volume needs %d bytes, the file has %d", volume, f.size)
	}
	return &Info{VirtualSize: f.size, Hints: diskHints(f)}, nil
}

// inspectRaw checks that the partitions and the backup partition table are within the file.
func inspectRaw(f *file) (*Info, error) {
	if f.size%sector != 0 {
		return nil, invalid("the size of %d bytes is not a multiple of the sector size: the image is truncated or not a disk", f.size)
	}
	if h := f.readUpTo(sector, 92); bytes.HasPrefix(h, gptSignature) && len(h) == 92 && string(f.readUpTo(isoDescriptor+1, 5)) != "CD001" {
		if last := offset(min(le.Uint64(h[32:]), 1<<50)) * sector; last >= f.size {
			return nil, invalid("image is truncated: the partition table needs %d bytes, the file has %d", last+sector, f.size)
		}
	}
	if boot := f.readUpTo(0, sector); bytes.HasSuffix(boot, []byte{0x55, 0xaa}) {
		for e := boot[446:510]; len(e) > 0; e = e[16:] {
			// Type 0xee is a protective entry for GPT. A file system's boot sector may have the
			// same signature with code in this place; a real entry starts with 0 or 0x80.
			first, count := int64(le.Uint32(e[8:])), int64(le.Uint32(e[12:]))
			if plain := e[0]&0x7f == 0 && e[4] != 0 && e[4] != 0xee && first > 0; plain && (first+count)*sector > f.size {
				return nil, invalid("image is truncated: a partition needs %d bytes, the file has %d", (first+count)*sector, f.size)
			}
		}
	}
	return &Info{VirtualSize: f.size, Hints: diskHints(f)}, nil
}

var gptSignature = []byte("EFI PART")

// bootable reports whether the file starts with a boot sector, a partition table or a file system.
func (f *file) bootable() bool {
	return bytes.Equal(f.readUpTo(510, 2), []byte{0x55, 0xaa}) || bytes.Equal(f.readUpTo(sector, 8), gptSignature) ||
		bytes.Equal(f.readUpTo(1080, 2), []byte{0x53, 0xef}) || string(f.readUpTo(0, 4)) == "XFSB"
}

// guid encodes a GUID in Microsoft's mixed-endian byte order.
func guid(text string) []byte {
	b, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
	if err != nil || len(b) != 16 {
		panic("diskimage: invalid GUID: " + text)
	}
	b[0], b[1], b[2], b[3], b[4], b[5], b[6], b[7] = b[3], b[2], b[1], b[0], b[5], b[4], b[7], b[6]
	return b
}
