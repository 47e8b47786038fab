package diskimage

import (
	"bytes"
	"compress/flate"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// Contents validates a raw or qcow2 image and returns the disk that it represents. The reader is
// safe for concurrent use if r is. Anything without the signature of another format is raw.
func Contents(r io.ReaderAt, size int64) (*io.SectionReader, *Info, error) {
	f := &file{r: r, size: size}
	format, err := f.detect()
	if err != nil {
		return nil, nil, err
	}
	if format == "" || format == ISO {
		format = Raw
	}
	if format != Raw && format != QCOW2 {
		return nil, nil, unsupportedImage(fmt.Sprintf("a %s image cannot be written to a disk", format), "convert it: qemu-img convert -O qcow2 OLD NEW")
	}
	info, err := Inspect(r, size, format)
	if err != nil {
		return nil, nil, err
	}
	if format == Raw {
		return f.section(0, size), info, nil
	}
	q, err := openQCOW2(f, false)
	if err != nil {
		return nil, nil, err
	}
	return io.NewSectionReader(qcow2Contents{q}, 0, q.virtual), info, nil
}

// qcow2Contents reads a qcow2 image without a cache. Unlike qcow2.ReadAt, it honors subcluster
// allocation. The caller must keep reads within the virtual size.
type qcow2Contents struct{ q *qcow2 }

func (c qcow2Contents) ReadAt(p []byte, off int64) (int, error) {
	for n := 0; n < len(p); {
		at := off + int64(n)
		length := int(min(int64(len(p)-n), c.q.clusterSize()-at%c.q.clusterSize()))
		if err := c.readCluster(p[n:n+length], at); err != nil {
			return n, err
		}
		n += length
	}
	return len(p), nil
}

// readCluster fills p, which does not cross a cluster boundary.
func (c qcow2Contents) readCluster(p []byte, off int64) error {
	q := c.q
	perTable, index, within := q.clusterSize()/q.entryBytes, off>>q.clusterBits, off%q.clusterSize()
	clear(p)
	table := offset(be.Uint64(q.l1[index/perTable*8:]) & qcow2OffsetMask)
	if table == 0 {
		return nil
	}
	entry, err := q.f.read(table+index%perTable*q.entryBytes, q.entryBytes)
	if err != nil {
		return err
	}
	at, length, compressed := q.entry(be.Uint64(entry))
	if compressed {
		return c.decompress(p, at, length, within)
	}
	if at == 0 || q.entryBytes == 8 && entry[7]&1 != 0 {
		return nil
	}
	// The file may end inside its last cluster; the rest reads as zeros.
	stored := max(0, min(int64(len(p)), q.f.size-at-within))
	if n, err := q.f.r.ReadAt(p[:stored], at+within); int64(n) < stored {
		return fmt.Errorf("reading the cluster at %d: %w", at, err)
	}
	if q.entryBytes == 16 {
		// The low 32 bits of an extended entry mark the allocated subclusters.
		allocated, size, end := be.Uint32(entry[12:]), q.clusterSize()/32, within+int64(len(p))
		for s := within / size; s*size < end; s++ {
			if allocated>>s&1 == 0 {
				clear(p[max(s*size, within)-within : min((s+1)*size, end)-within])
			}
		}
	}
	return nil
}

func (c qcow2Contents) decompress(p []byte, at, length, skip int64) error {
	stored, err := c.q.f.read(at, min(length, c.q.f.size-at))
	if err != nil {
		return err
	}
	var r io.Reader
	if c.q.zstd {
		z, err := zstd.NewReader(bytes.NewReader(stored), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
		if err != nil {
			return err
		}
		defer z.Close()
		r = z
	} else {
		r = flate.NewReader(bytes.NewReader(stored))
	}
	if _, err = io.CopyN(io.Discard, r, skip); err == nil {
		_, err = io.ReadFull(r, p)
	}
	if err != nil {
		return invalid("the compressed cluster at %d is corrupt or truncated: %v", at, err)
	}
	return nil
}
