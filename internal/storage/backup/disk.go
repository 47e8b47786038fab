package backup

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Restic's chunks average 1 MiB, so small writes that are scattered over a disk change most of them. A
// disk's backups therefore form chains: a full backup, followed by archives of the changed blocks.

const (
	diskFile = "disk.raw"
	// changesFile is a tar archive. Each member is a block, and is named after its index.
	changesFile = "changes.tar"
	blockSize   = 64 << 10
	// maxExtent is the size of the extents in which a full backup is restored.
	maxExtent = 256 << 10
	// maxChain limits a chain unless its backups are thinned (retention.go).
	maxChain = 30

	// labelLink identifies a disk's backup. Unlike a snapshot's ID, it survives restic copy and restic tag.
	labelLink = "link"
	// labelParent is the link of the backup to which changesFile applies.
	labelParent = "parent"
	// labelSparse marks a full backup that is a changesFile with the blocks that are not zero. Agents below
	// feature level 4 can restore only a diskFile, whose zeros restic must read and hash.
	labelSparse = "sparse"
)

var zeros = make([]byte, maxExtent)

func isZero(data []byte) bool { return bytes.Equal(data, zeros[:len(data)]) }

// fileOf returns the file in a disk's backup.
func fileOf(labels Labels) string {
	if labels[labelParent]+labels[labelSparse] == "" {
		return diskFile
	}
	return changesFile
}

// putBlock receives the blocks of a disk in ascending order.
type putBlock = func(index uint64, data []byte) error

// saveBlocks stores the blocks from read in the format that labels specify. A full backup has zeros in the others.
func (r *Repository) saveBlocks(ctx context.Context, labels Labels, sizeMiB uint64, sparse bool, read func(context.Context, putBlock) error) (id string, added uint64, err error) {
	full := labels[labelParent] == ""
	if full && sparse {
		labels[labelSparse] = "true"
	}
	file := fileOf(labels)
	return r.save(ctx, labels, command{args: []string{"--force", "--stdin", "--stdin-filename", file}, feed: func(ctx context.Context, w io.Writer) error {
		if file == diskFile {
			return withZeros(sizeMiB, func(put putBlock) error { return read(ctx, put) }, func(_ uint64, data []byte) error {
				_, err := w.Write(data)
				return err
			})
		}
		archive := tar.NewWriter(w)
		err := read(ctx, func(index uint64, data []byte) error {
			if full && isZero(data) {
				return nil
			}
			err := archive.WriteHeader(&tar.Header{Name: strconv.FormatUint(index, 10), Size: blockSize, Mode: 0o600})
			if err == nil {
				_, err = archive.Write(data)
			}
			return err
		})
		if err != nil {
			return err
		}
		return archive.Close()
	}})
}

// withZeros calls put with every block of a disk. Those that read omits are zeros.
func withZeros(sizeMiB uint64, read func(putBlock) error, put putBlock) error {
	next, blocks := uint64(0), sizeMiB<<20/blockSize
	fill := func(end uint64) (err error) {
		for ; next < end && err == nil; next++ {
			err = put(next, zeros[:blockSize])
		}
		return err
	}
	err := read(func(index uint64, data []byte) error {
		if index < next || index >= blocks {
			return problem.New(problem.Conflict, "", "block %d of the disk is out of order, or beyond its %d MiB", index, sizeMiB)
		}
		if err := fill(index); err != nil {
			return err
		}
		next++
		return put(index, data)
	})
	if err != nil {
		return err
	}
	return fill(blocks)
}

// splitBlocks calls put with each block of an extent that consists of whole blocks.
func splitBlocks(offset int64, data []byte, put putBlock) (err error) {
	if offset%blockSize != 0 || len(data)%blockSize != 0 {
		return problem.New(problem.Internal, "", "the extent of %d bytes at byte %d is not aligned", len(data), offset)
	}
	for i := 0; i < len(data) && err == nil; i += blockSize {
		err = put(uint64(offset+int64(i))/blockSize, data[i:i+blockSize])
	}
	return err
}

// links indexes the backups of disks by their link.
type links map[string]Snapshot

func linksOf(all []Snapshot) links {
	index := links{}
	for _, s := range all {
		index[s.Labels[labelLink]] = s
	}
	delete(index, "")
	return index
}

// chain returns the backups that are needed to restore s, oldest first. The first has a parent if the
// chain is broken.
func (l links) chain(s Snapshot) []Snapshot {
	chain := []Snapshot{s}
	for len(chain) < maxDepth {
		parent, ok := l[chain[0].Labels[labelParent]]
		if !ok {
			break
		}
		chain = slices.Insert(chain, 0, parent)
	}
	return chain
}

// saveDisk backs up a disk, and adds its link, its parent and the key of its checksums to labels.
func (r *Repository) saveDisk(ctx context.Context, labels Labels, c Content, earlier []Snapshot, policy *berthv1.BackupPolicy) (id string, added uint64, err error) {
	path := r.sumsPath(labels[labelID])
	old, _ := os.Open(path) // without it, the backup is full
	defer old.Close()
	changed, parent := readTrailer(old, c.SizeMiB<<20)
	// Backups from other nodes may follow the one that the checksums describe.
	summed := slices.IndexFunc(earlier, func(s Snapshot) bool { return s.Labels[labelLink] == parent })
	plan := planDisk(earlier[:summed+1], c.SizeMiB, policy, time.Now())
	labels[labelLink], labels[labelSumsKey] = plan.Link, rand.Text()
	// After that many changes, a chain would take much longer to restore than a full backup.
	if changed < c.SizeMiB<<20/2 && parent != "" && plan.Parent == parent && earlier[summed].Labels[labelSumsKey] != "" {
		labels[labelParent], labels[labelSumsKey] = parent, earlier[summed].Labels[labelSumsKey]
	}
	full := labels[labelParent] == ""
	var d *differ
	defer func() { d.close() }()
	id, added, err = r.saveBlocks(ctx, labels, c.SizeMiB, c.Sparse, func(ctx context.Context, put putBlock) error {
		d.close() // of an attempt that found the repository locked
		d = newDiffer(io.NewSectionReader(old, 0, math.MaxInt64), path, []byte(labels[labelSumsKey]))
		read := func(put putBlock) error {
			return c.Disk(ctx, func(offset int64, data []byte) error { return splitBlocks(offset, data, put) })
		}
		return withZeros(c.SizeMiB, read, func(index uint64, data []byte) error {
			if d.differs(data) || full {
				return put(index, data)
			}
			return nil
		})
	})
	if err != nil {
		return "", 0, err
	}
	if changed += d.changed; full {
		changed = 0
	}
	d.commit(changed, labels[labelLink])
	return id, added, nil
}

// nextExtent returns the extents of a backup in ascending order, and then io.EOF.
type nextExtent = func() (offset int64, data []byte, err error)

// ExtentWriter writes extents of at most 256 KiB to a file or device. With overwrite, it also zeroes the
// rest of the first size bytes.
type ExtentWriter func(ctx context.Context, path string, size int64, overwrite bool, next nextExtent) error

// RestoreDisk writes the content of a disk to a file or device. zeroed reports whether that reads as zeros.
func (f *Found) RestoreDisk(ctx context.Context, write ExtentWriter, path string, zeroed bool) error {
	return f.readChain(ctx, func(full bool, next nextExtent) error {
		return write(ctx, path, f.size(), full && !zeroed, next)
	})
}

func (f *Found) verifyDisk(ctx context.Context) error {
	return f.readChain(ctx, func(_ bool, next nextExtent) error {
		for {
			if _, _, err := next(); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
		}
	})
}

func (f *Found) size() int64 { return int64(f.GetSizeMib() << 20) }

// readChain calls apply for the full backup, whose zeros are omitted, and then for each set of changes.
func (f *Found) readChain(ctx context.Context, apply func(full bool, next nextExtent) error) error {
	if f.chain[0].Labels[labelParent] != "" {
		return problem.New(problem.NotFound, "backup", "backup %s builds on a backup that has been deleted", f.GetId()).WithRemedy("use another backup")
	}
	for i, s := range f.chain {
		file, extentsOf := fileOf(s.Labels), f.changedExtents
		if file == diskFile {
			extentsOf = f.fullExtents
		}
		r, w := io.Pipe()
		dumped := make(chan error, 1)
		go func() {
			err := f.r.Dump(ctx, s.ID, "/"+file, w)
			w.CloseWithError(err)
			dumped <- err
		}()
		err := apply(i == 0, extentsOf(r))
		r.Close()
		dumpErr := <-dumped
		if err = cmp.Or(err, dumpErr); err != nil {
			return err
		}
	}
	return nil
}

func (f *Found) fullExtents(r io.Reader) nextExtent {
	data, end := make([]byte, maxExtent), int64(0)
	return func() (int64, []byte, error) {
		for {
			n, err := io.ReadFull(r, data)
			end += int64(n)
			switch ended := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF); {
			case end > f.size() || ended && end < f.size():
				return 0, nil, problem.New(problem.Conflict, "backup", "the disk in backup %s does not have its recorded size of %d MiB", f.GetId(), f.GetSizeMib())
			case err != nil:
				return 0, nil, err
			case !isZero(data):
				return end - int64(n), data, nil
			}
		}
	}
}

// changedExtents joins the adjacent blocks of an archive, because each extent costs a request to the storage.
func (f *Found) changedExtents(r io.Reader) nextExtent {
	next, buffer := f.blocks(r), make([]byte, 0, maxExtent)
	var at int64
	var block []byte // has been read, and not yet returned
	var err error
	return func() (int64, []byte, error) {
		if block == nil && err == nil {
			at, block, err = next()
		}
		offset, extent := at, buffer
		for err == nil && len(extent) < maxExtent && at == offset+int64(len(extent)) {
			extent = append(extent, block...)
			at, block, err = next()
		}
		if len(extent) == 0 {
			return 0, nil, err
		}
		return offset, extent, nil
	}
}

// blocks returns the blocks of an archive.
func (f *Found) blocks(r io.Reader) nextExtent {
	archive, data := tar.NewReader(r), make([]byte, blockSize)
	return func() (int64, []byte, error) {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) { // restic may still report an error
			_, err = io.Copy(io.Discard, r)
			err = cmp.Or(err, io.EOF)
		}
		if err != nil {
			return 0, nil, err
		}
		index, err := strconv.ParseUint(header.Name, 10, 40)
		if err != nil || header.Size != blockSize || int64(index)*blockSize >= f.size() {
			return 0, nil, problem.New(problem.Conflict, "backup", "backup %s has an invalid block %.40q", f.GetId(), header.Name)
		}
		_, err = io.ReadFull(archive, data)
		return int64(index) * blockSize, data, err
	}
}
