package diskimage

import (
	"io"
	"math/bits"
)

// qcow2Copied marks a table entry whose cluster no internal snapshot refers to.
const qcow2Copied = 1 << 63

// SnapshotBytes returns how much of the allocated space of a qcow2 file its internal snapshots keep. That is all but
// the data that was written since, so the result stays the same while a guest writes. It is 0 without snapshots.
func SnapshotBytes(r io.ReaderAt, size, allocated int64) (int64, error) {
	f := &file{r: r, size: size}
	h, err := f.read(0, 72)
	if err != nil || be.Uint32(h[60:]) == 0 {
		return 0, err
	}
	q, err := openQCOW2(f, true)
	if err != nil {
		return 0, err
	}
	var tables, written int64
	for i := 0; i < len(q.l1); i += 8 {
		entry := be.Uint64(q.l1[i:])
		if entry&qcow2Copied == 0 {
			continue
		}
		if tables += q.clusterSize(); tables > allocated {
			return 0, invalid("the image's tables overlap")
		}
		table, err := f.read(offset(entry&qcow2OffsetMask), q.clusterSize())
		if err != nil {
			return 0, err
		}
		written += q.unsharedBytes(table)
	}
	return max(allocated-tables-written, 0), nil
}

// unsharedBytes returns the data in an L2 table that no snapshot refers to.
func (q *qcow2) unsharedBytes(table []byte) (sum int64) {
	for ; len(table) > 0; table = table[q.entryBytes:] {
		switch {
		case be.Uint64(table)&qcow2Copied == 0:
		case q.entryBytes == 16: // the low half has a bit for each allocated subcluster
			sum += int64(bits.OnesCount32(be.Uint32(table[12:]))) * q.clusterSize() / 32
		default:
			sum += q.clusterSize()
		}
	}
	return sum
}
