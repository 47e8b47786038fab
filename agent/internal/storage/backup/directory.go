package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// directory reads backups from a local or mounted directory.
type directory struct{ root string }

func (d *directory) ids(context.Context) ([]string, error) {
	entries, err := os.ReadDir(d.root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, problem.New(problem.Unavailable, "place", "reading the backups: %w", err)
	}
	var ids []string
	for _, e := range entries {
		if e.IsDir() && isPathElement(e.Name()) {
			ids = append(ids, e.Name())
		}
	}
	return ids, nil
}

func (d *directory) path(id, file string) string { return filepath.Join(d.root, id, file) }

func (d *directory) size(_ context.Context, id, file string) (uint64, error) {
	info, err := os.Lstat(d.path(id, file))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, problem.New(problem.NotFound, "", "backup file %s is missing", file)
	}
	if err != nil {
		return 0, problem.New(problem.Unavailable, "", "reading backup file %s: %w", file, err)
	}
	if !info.Mode().IsRegular() {
		return 0, problem.New(problem.Invalid, "", "backup file %s is not a regular file", file)
	}
	return uint64(info.Size()), nil
}

func (d *directory) open(_ context.Context, id, file string) (io.ReadCloser, error) {
	f, err := os.OpenFile(d.path(id, file), os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, problem.New(problem.NotFound, "", "backup file %s is missing", file)
	}
	if err != nil {
		return nil, problem.New(problem.Unavailable, "", "opening a backup: %w", err)
	}
	return f, nil
}

func (d *directory) local(ctx context.Context, b *berthv1.Backup, file, _ string, progress Tell) (string, error) {
	path := d.path(b.GetId(), file)
	return path, checkFile(b, file, func(uint64) (uint64, string, error) {
		return checksumFile(ctx, path, func(done, total uint64) { progress("reading "+file, done, total) })
	})
}
