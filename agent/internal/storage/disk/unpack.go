package disk

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/problem"
)

// blockSize is the unit of writes. A block of zeros becomes a hole.
const blockSize = 64 << 10

var zeros [blockSize]byte

// Count is the progress of Unpack.
type Count struct {
	Files int   // including directories and links
	Bytes int64 // excluding holes
}

// Unpack extracts a tar archive into the empty directory dir. limit is the maximum number of
// bytes, or 0 for no limit. progress is called after every block. On failure, the caller cleans up
// dir. A forbidden entry causes a problem of kind Invalid.
func Unpack(ctx context.Context, r io.Reader, dir string, limit int64, progress func(Count)) (Count, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Count{}, fmt.Errorf("opening the disk's directory: %w", err)
	}
	defer root.Close()
	u := unpacker{ctx: ctx, root: root, in: tar.NewReader(r), limit: limit, progress: progress, buf: make([]byte, blockSize)}
	for {
		h, err := u.in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return u.count, fmt.Errorf("reading the disk: %w", err)
		}
		if err := u.extract(h); err != nil {
			return u.count, fmt.Errorf("unpacking %q: %w", h.Name, err)
		}
		u.count.Files++
	}
	// The sender may report an incomplete transfer only at the end of the stream.
	if _, err := io.Copy(io.Discard, r); err != nil {
		return u.count, fmt.Errorf("reading the disk: %w", err)
	}
	// Finish directories last, deepest first: creating entries changes a directory's time, and its
	// final mode may not allow writing.
	for _, h := range slices.Backward(u.dirs) {
		if err := u.finish(h); err != nil {
			return u.count, fmt.Errorf("unpacking %q: %w", h.Name, err)
		}
	}
	return u.count, nil
}

type unpacker struct {
	ctx      context.Context
	root     *os.Root
	in       *tar.Reader
	limit    int64
	progress func(Count)
	buf      []byte
	dirs     []*tar.Header
	count    Count
}

// extract extracts one entry.
func (u *unpacker) extract(h *tar.Header) error {
	h.Name = path.Clean(h.Name)
	if !filepath.IsLocal(h.Name) {
		return problem.New(problem.Invalid, "", "the path is outside the disk")
	}
	switch h.Typeflag {
	case tar.TypeDir:
		u.dirs = append(u.dirs, h)
		if h.Name == "." {
			return nil
		}
		return u.root.Mkdir(h.Name, 0o700)
	case tar.TypeReg:
		return u.extractFile(h)
	case tar.TypeSymlink:
		if err := u.root.Symlink(h.Linkname, h.Name); err != nil { // root never follows it outside the directory
			return err
		}
		return ignoreChownError(u.root.Lchown(h.Name, h.Uid, h.Gid))
	case tar.TypeLink:
		if !filepath.IsLocal(h.Linkname) {
			return problem.New(problem.Invalid, "", "the link points outside the disk")
		}
		return u.root.Link(path.Clean(h.Linkname), h.Name)
	}
	return problem.New(problem.Invalid, "", "unsupported entry type %q: a disk may contain only files, directories and links", h.Typeflag)
}

// extractFile extracts a regular file.
func (u *unpacker) extractFile(h *tar.Header) error {
	f, err := u.root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = u.writeContent(f, h.Size)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return u.finish(h)
}

// writeContent writes a file's content, with holes for zeros.
func (u *unpacker) writeContent(f *os.File, size int64) error {
	for offset := int64(0); offset < size; {
		block := u.buf[:min(size-offset, blockSize)]
		if _, err := io.ReadFull(u.in, block); err != nil {
			return err
		}
		if !bytes.Equal(block, zeros[:len(block)]) {
			if u.count.Bytes += int64(len(block)); u.limit > 0 && u.count.Bytes > u.limit {
				return problem.New(problem.Exhausted, "disk", "the data exceeds the group's disk size of %d MiB", u.limit>>20).
					WithRemedy("increase the group's disk")
			}
			if _, err := f.WriteAt(block, offset); err != nil {
				return err
			}
		}
		offset += int64(len(block))
		u.progress(u.count)
		if err := u.ctx.Err(); err != nil {
			return err
		}
	}
	return f.Truncate(size)
}

// finish sets the owner, mode and time of a file or directory.
func (u *unpacker) finish(h *tar.Header) error {
	if err := ignoreChownError(u.root.Lchown(h.Name, h.Uid, h.Gid)); err != nil {
		return err
	}
	// Set the mode after the owner, because chown clears the set-ID bits.
	if err := u.root.Chmod(h.Name, h.FileInfo().Mode()&^fs.ModeType); err != nil {
		return err
	}
	return u.root.Chtimes(h.Name, h.ModTime, h.ModTime)
}

// ignoreChownError ignores the chown error of an agent that is not root.
func ignoreChownError(err error) error {
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return nil
	}
	return err
}
