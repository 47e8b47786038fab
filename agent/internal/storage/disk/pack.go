// Package disk transfers a directory between nodes as a tar stream.
//
// Unpack never reads or writes outside the directory, regardless of the archive's content, and
// creates only files, directories and links. Owners, modes, times and hard links are preserved,
// and runs of zeros become holes. Extended attributes are not preserved.
package disk

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
)

// Pack writes a directory to w as a tar archive. The directory must not change meanwhile. Sockets,
// pipes and devices are omitted, because they are specific to a host.
func Pack(ctx context.Context, w io.Writer, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("opening the disk: %w", err)
	}
	defer root.Close()
	p := packer{root: root, out: tar.NewWriter(w), first: map[inode]string{}}
	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return p.add(name, info)
	})
	if err == nil {
		err = p.out.Close()
	}
	if err != nil {
		return fmt.Errorf("packing the disk: %w", err)
	}
	return nil
}

// inode identifies a file across its hard links.
type inode struct{ device, number uint64 }

type packer struct {
	root  *os.Root
	out   *tar.Writer
	first map[inode]string // first path of each hard-linked file
}

// add writes one entry.
func (p *packer) add(name string, info fs.FileInfo) error {
	target, kind := "", info.Mode().Type()
	switch kind {
	case 0, fs.ModeDir:
	case fs.ModeSymlink:
		var err error
		if target, err = p.root.Readlink(name); err != nil {
			return err
		}
	default:
		return nil
	}
	h, err := tar.FileInfoHeader(info, target)
	if err != nil {
		return err
	}
	// User names differ between hosts, and access and change times cannot be restored.
	h.Name, h.Uname, h.Gname, h.AccessTime, h.ChangeTime, h.Format = name, "", "", time.Time{}, time.Time{}, tar.FormatPAX
	if sys, ok := info.Sys().(*syscall.Stat_t); ok && kind == 0 && sys.Nlink > 1 {
		id := inode{sys.Dev, sys.Ino}
		if other, seen := p.first[id]; seen {
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, other, 0
		} else {
			p.first[id] = name
		}
	}
	if err := p.out.WriteHeader(h); err != nil || h.Typeflag != tar.TypeReg {
		return err
	}
	f, err := p.root.OpenFile(name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyN(p.out, f, h.Size)
	return err
}
