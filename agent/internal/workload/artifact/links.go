package artifact

import (
	"archive/tar"
	"archive/zip"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/berthd/berth/problem"
)

// go-getter unpacks a link as a file that is empty or contains the link's target. The archive is
// therefore read a second time to replace those files with links. Creating links last also ensures
// that no entry is unpacked through one.

// link is a link in an archive.
type link struct {
	name, target string
	hard         bool // target is a name in the archive
}

// relink creates an archive's links in its unpacked tree. inspect later checks that they stay
// inside the tree.
func relink(ctx context.Context, tree, archive, kind string) error {
	links, err := linksOf(ctx, archive, kind)
	if err != nil || len(links) == 0 {
		return err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, l := range links {
		if err := l.create(root); err != nil {
			return problem.New(problem.Invalid, "source", "link %q points outside the artifact or to a missing file: %v", l.name, err)
		}
	}
	return nil
}

func (l link) create(root *os.Root) error {
	if l.hard && l.target == l.name {
		return errors.New("the link points to itself")
	}
	if err := root.Remove(l.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if l.hard {
		return root.Link(l.target, l.name)
	}
	return root.Symlink(l.target, l.name)
}

// linkCollector collects an archive's links in order. A later entry replaces an earlier one with the same
// name.
type linkCollector struct {
	ctx   context.Context
	links []link
	index map[string]int // by name
}

func (n *linkCollector) add(name, target string, symbolic, hard bool) error {
	name = entryPath(name)
	if i, exists := n.index[name]; exists {
		n.links[i].name = "" // replaced
		delete(n.index, name)
	}
	if hard {
		target = entryPath(target)
	}
	if symbolic || hard {
		n.index[name] = len(n.links)
		n.links = append(n.links, link{name, target, hard})
	}
	return n.ctx.Err()
}

// entryPath returns an entry's path relative to the archive root. Like go-getter, it treats absolute
// paths as relative.
func entryPath(name string) string { return path.Clean(strings.TrimLeft(name, "/")) }

func linksOf(ctx context.Context, archive, kind string) ([]link, error) {
	n := linkCollector{ctx: ctx, index: map[string]int{}}
	var err error
	if kind == "zip" {
		err = n.zip(archive)
	} else {
		err = n.tar(archive, kind)
	}
	return slices.DeleteFunc(n.links, func(l link) bool { return l.name == "" }), err
}

func (n *linkCollector) tar(archive, kind string) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	plain, done, err := decompress(f, kind)
	if err != nil {
		return err
	}
	defer done()
	for in := tar.NewReader(plain); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = n.add(h.Name, h.Linkname, h.Typeflag == tar.TypeSymlink, h.Typeflag == tar.TypeLink)
		}
		if err != nil {
			return err
		}
	}
}

// decompress returns a decompressing reader for a tar archive of the given kind.
func decompress(r io.Reader, kind string) (io.Reader, func(), error) {
	none := func() {}
	switch strings.TrimPrefix(strings.TrimPrefix(kind, "tar."), "t") {
	case "gz":
		z, err := gzip.NewReader(r)
		return z, none, err
	case "bz2":
		return bzip2.NewReader(r), none, nil
	case "xz":
		z, err := xz.NewReader(r)
		return z, none, err
	case "zst":
		z, err := zstd.NewReader(r)
		if err != nil {
			return nil, none, err
		}
		return z, z.Close, nil
	}
	return r, none, nil
}

// maxTarget is Linux's limit on the length of a link target.
const maxTarget = 4096

func (n *linkCollector) zip(archive string) error {
	z, err := zip.OpenReader(archive)
	if err != nil {
		return err
	}
	defer z.Close()
	for _, f := range z.File {
		target := ""
		symbolic := f.Mode()&fs.ModeSymlink != 0
		if symbolic {
			if target, err = zipLinkTarget(f); err != nil {
				return fmt.Errorf("reading the link %q: %w", f.Name, err)
			}
		}
		if err := n.add(f.Name, target, symbolic, false); err != nil {
			return err
		}
	}
	return nil
}

// zipLinkTarget returns the target of a zip link, which is stored as the entry's content.
func zipLinkTarget(f *zip.File) (string, error) {
	r, err := f.Open()
	if err != nil {
		return "", err
	}
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxTarget+1))
	if err == nil && len(b) > maxTarget {
		err = errors.New("the link target is too long")
	}
	return string(b), err
}
