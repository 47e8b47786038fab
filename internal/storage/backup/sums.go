package backup

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// A node caches the checksums of the blocks in each disk's last backup. The file ends with the number of
// bytes that have changed since the full backup, and the backup's link. The checksums are keyed with a random
// label of the backup, which only the repository stores. They therefore reveal nothing about an encrypted disk,
// and cannot confirm a guess of the password.
//
// The cache is only an optimization: a missing or damaged checksum makes its block count as changed.

const (
	sumSize = 16
	sumsDir = "checksums"
	// unsafeSumsDir has the checksums of agents below feature level 5, which were keyed with the password.
	unsafeSumsDir = "blocks"
	// labelSumsKey is the key of a backup's checksums. All backups of a chain have the same one.
	labelSumsKey = "sums-key"
	// sumsTTL is how long the checksums of a disk that is no longer backed up from this node are kept.
	sumsTTL = 40 * 24 * time.Hour
)

// sumsPath returns the path of a volume's checksums, or "" if the repository has no cache.
func (r *Repository) sumsPath(volumeID string) string {
	if r.cacheDir == "" {
		return ""
	}
	return filepath.Join(r.cacheDir, sumsDir, fmt.Sprintf("%s.%.8x", volumeID, sha256.Sum256([]byte(r.location(r.namespace)))))
}

// EvictCache removes a volume's checksums from a cache directory.
func EvictCache(cacheDir, volumeID string) {
	evict(filepath.Join(cacheDir, sumsDir), func(info os.FileInfo) bool { return strings.HasPrefix(info.Name(), volumeID+".") })
}

// removeUnsafeSums removes unsafeSumsDir. The next backup of each of those disks is full.
func removeUnsafeSums(cacheDir string) {
	dir := filepath.Join(cacheDir, unsafeSumsDir)
	evict(dir, func(info os.FileInfo) bool { return info.Mode().IsRegular() })
	_ = os.Remove(dir) // usually missing
}

func evict(dir string, match func(os.FileInfo) bool) {
	entries, _ := os.ReadDir(dir) // missing before the first backup of a disk
	for _, e := range entries {
		if info, err := e.Info(); err == nil && match(info) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// readTrailer returns the end of the checksums of a disk with this many bytes. link is "" if f is nil.
func readTrailer(f *os.File, size uint64) (changed uint64, link string) {
	trailer, err := io.ReadAll(io.NewSectionReader(f, int64(size/blockSize*sumSize), 128))
	if err != nil || len(trailer) < 8 {
		return 0, ""
	}
	return binary.BigEndian.Uint64(trailer), string(trailer[8:])
}

// differ finds the blocks of a disk that differ from the cached checksums.
type differ struct {
	// changed counts their bytes.
	changed uint64

	path string
	file *os.File // the new checksums; nil if it cannot be created
	old  *bufio.Reader
	sums *bufio.Writer
	mac  hash.Hash
	// zeroSum is the checksum of a block of zeros.
	zeroSum []byte
}

// newDiffer returns a differ that compares with old, and whose commit writes path. The caller must close it.
func newDiffer(old io.Reader, path string, key []byte) *differ {
	d := &differ{path: path, old: bufio.NewReader(old), mac: hmac.New(sha256.New, key)}
	d.zeroSum = d.sum(zeros[:blockSize])
	if dir, draft := filepath.Dir(path), filepath.Base(path)+"."; path != "" && os.MkdirAll(dir, 0o700) == nil {
		evict(dir, func(info os.FileInfo) bool {
			return time.Since(info.ModTime()) > sumsTTL || strings.HasPrefix(info.Name(), draft)
		})
		d.file, _ = os.CreateTemp(dir, draft)
	}
	d.sums = bufio.NewWriter(d.file) // a nil file returns errors
	return d
}

func (d *differ) sum(block []byte) []byte {
	d.mac.Reset()
	d.mac.Write(block)
	return d.mac.Sum(nil)[:sumSize]
}

// differs reports whether the disk's next block has changed.
func (d *differ) differs(block []byte) bool {
	sum, old := d.zeroSum, make([]byte, sumSize)
	if !isZero(block) {
		sum = d.sum(block)
	}
	_, _ = d.sums.Write(sum) // commit sees the error
	if _, err := io.ReadFull(d.old, old); err == nil && bytes.Equal(sum, old) {
		return false
	}
	d.changed += blockSize
	return true
}

// commit replaces the cached checksums. If that fails, the old ones remain valid for their own backup.
func (d *differ) commit(changed uint64, link string) {
	_, _ = d.sums.Write(append(binary.BigEndian.AppendUint64(nil, changed), link...))
	if d.sums.Flush() == nil && d.file.Sync() == nil {
		_ = atomicfile.Rename(d.file.Name(), d.path)
	}
}

func (d *differ) close() {
	if d != nil && d.file != nil {
		_, _ = d.file.Close(), os.Remove(d.file.Name())
	}
}
