package artifact

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/compression"
	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
)

// maxTarget is Linux's limit on the length of a path or a link target.
const maxTarget = 4096

// unpacker writes an archive's entries, which it takes as tar headers, below a root that no path or link
// can leave. inspect later checks where the symbolic links point.
type unpacker struct {
	root           *os.Root
	maxBytes, size int64
	entries        int
}

// unpack extracts a downloaded archive or compressed file into the directory tree.
func (j *download) unpack(ctx context.Context, archive, tree string) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	u := &unpacker{root: root, maxBytes: j.maxBytes}
	if j.from.archive == "zip" {
		err = u.zip(ctx, archive)
	} else {
		err = u.stream(ctx, archive, j.from)
	}
	if err == nil && u.entries == 0 {
		return errors.New("the archive is empty")
	}
	return err
}

// stream extracts a tar archive or a single compressed file.
func (u *unpacker) stream(ctx context.Context, archive string, from *source) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	plain, err := compression.NewReader(bufio.NewReader(f), from.archive)
	if err != nil {
		return err
	}
	defer plain.Close()
	content := streamio.WithContext(ctx, plain)
	if from.singleFile {
		return u.add(&tar.Header{Typeflag: tar.TypeReg, Name: strings.TrimSuffix(from.name, "."+from.archive), Mode: 0o644}, content)
	}
	for in := tar.NewReader(content); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil && h.Typeflag != tar.TypeXGlobalHeader {
			err = u.add(h, in)
		}
		if err != nil {
			return err
		}
	}
}

func (u *unpacker) zip(ctx context.Context, archive string) error {
	z, err := zip.OpenReader(archive)
	if err != nil {
		return err
	}
	defer z.Close()
	for _, f := range z.File {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := u.addZipped(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

func (u *unpacker) addZipped(ctx context.Context, f *zip.File) error {
	content, err := f.Open()
	if err != nil {
		return err
	}
	defer content.Close()
	h := &tar.Header{Name: f.Name, Mode: int64(f.Mode().Perm())}
	switch mode := f.Mode(); {
	case mode.IsDir():
		h.Typeflag, h.Mode = tar.TypeDir, 0o755 // many zip programs store no permissions
	case mode&fs.ModeSymlink != 0: // the content is the target
		target, err := io.ReadAll(io.LimitReader(content, maxTarget+1))
		if err != nil {
			return err
		}
		if len(target) > maxTarget {
			return problem.New(problem.Invalid, "source", "the target of link %q is too long", f.Name)
		}
		h.Typeflag, h.Linkname = tar.TypeSymlink, string(target)
	case mode.IsRegular(), mode&fs.ModeNamedPipe != 0 && f.UncompressedSize64 > 0: // zip records piped input as a FIFO
		h.Typeflag = tar.TypeReg
	}
	return u.add(h, streamio.WithContext(ctx, content))
}

// entryPath returns an entry's path relative to the archive's root. As in tar, a leading slash is ignored.
func entryPath(name string) string { return path.Clean(strings.TrimLeft(name, "/")) }

// add creates an entry. It replaces an earlier one with the same name.
func (u *unpacker) add(h *tar.Header, content io.Reader) error {
	name := entryPath(h.Name)
	if !filepath.IsLocal(name) {
		return problem.New(problem.Invalid, "source", "the entry %q is outside the artifact", h.Name)
	}
	if len(name) > maxTarget {
		return problem.New(problem.Invalid, "source", "the name of entry %.80q is longer than %d bytes", name, maxTarget)
	}
	if u.entries += 1 + u.missingParents(name); u.entries > maxFiles {
		return problem.New(problem.Invalid, "source", "the artifact has more than %d files", maxFiles)
	}
	if err := u.root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return fmt.Errorf("creating the directory of %q: %w", name, err)
	}
	if h.Typeflag == tar.TypeDir {
		if err := u.root.MkdirAll(name, 0o755); err != nil {
			return err
		}
		return u.root.Chmod(name, fs.FileMode(h.Mode).Perm()|0o700)
	}
	if err := u.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var err error
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeCont, tar.TypeGNUSparse:
		return u.write(name, h, content)
	case tar.TypeSymlink:
		err = u.root.Symlink(h.Linkname, name)
	case tar.TypeLink:
		err = u.root.Link(entryPath(h.Linkname), name)
	default:
		return problem.New(problem.Invalid, "source", "%q in the artifact is not a file or directory", name)
	}
	if err != nil {
		return problem.New(problem.Invalid, "source", "link %q points outside the artifact or to a missing file: %v", name, err)
	}
	return nil
}

// missingParents returns the number of directories that an entry implies. Each takes an inode and a block,
// so they count as files.
func (u *unpacker) missingParents(name string) (n int) {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if _, err := u.root.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		n++
	}
	return n
}

func (u *unpacker) write(name string, h *tar.Header, content io.Reader) error {
	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(f, io.LimitReader(content, u.maxBytes-u.size+1))
	if err := errors.Join(err, f.Chmod(fs.FileMode(h.Mode).Perm()), f.Close()); err != nil {
		return err
	}
	if u.size += n; u.size > u.maxBytes {
		return errTooLarge(u.maxBytes)
	}
	return u.root.Chtimes(name, time.Time{}, h.ModTime) // a zero time changes nothing
}
