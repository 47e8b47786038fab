package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// partPrefix is the name prefix of an incomplete backup's directory.
const partPrefix = ".part-"

// directory stores backups in a local or mounted directory.
type directory struct{ root string }

func writeError(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return problem.New(problem.Exhausted, "place", "no space for the backup: %w", err)
	}
	return problem.New(problem.Unavailable, "place", "writing the backup: %w", err)
}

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

func errInProgress() error {
	return problem.New(problem.Conflict, "", "another backup of the VM is in progress").WithRemedy("wait for it to finish, or cancel it")
}

// lock takes a lock that is released if the agent dies, and deletes incomplete backups.
func (d *directory) lock() (func(), error) {
	if err := os.MkdirAll(d.root, 0o700); err != nil {
		return nil, writeError(err)
	}
	f, err := os.OpenFile(filepath.Join(d.root, ".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, writeError(err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, errInProgress()
	}
	entries, _ := os.ReadDir(d.root)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), partPrefix) {
			_ = os.RemoveAll(filepath.Join(d.root, e.Name()))
		}
	}
	return func() { f.Close() }, nil
}

func (d *directory) begin(_ context.Context, id string) (string, error) {
	dir := filepath.Join(d.root, partPrefix+id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", writeError(err)
	}
	return dir, nil
}

func (d *directory) commit(_ context.Context, b *berthv1.Backup, dir string, _ Tell) error {
	text, err := encodeManifest(b)
	if err != nil {
		return err
	}
	for _, f := range b.Files() { // a driver need not have synced its files
		if err := atomicfile.Sync(filepath.Join(dir, f.GetFile())); err != nil {
			return writeError(err)
		}
	}
	if err := atomicfile.Write(filepath.Join(dir, manifestFile), text, 0o600, atomicfile.SyncDir); err != nil {
		return writeError(err)
	}
	final := filepath.Join(d.root, b.GetId())
	if err = os.Rename(dir, final); err == nil {
		err = persist.SyncParents(final)
	}
	if err != nil {
		return writeError(err)
	}
	return nil
}

func (d *directory) amend(_ context.Context, b *berthv1.Backup) error {
	text, err := encodeManifest(b)
	if err != nil {
		return err
	}
	return atomicfile.Write(d.path(b.GetId(), manifestFile), text, 0o600, atomicfile.SyncDir)
}

func (d *directory) expire(ctx context.Context, all []*berthv1.Backup, mayExpire func(*berthv1.Backup) bool, policy *berthv1.BackupPolicy) ([]string, error) {
	return prune(ctx, d.remove, all, mayExpire, policy)
}

func (d *directory) remove(_ context.Context, b *berthv1.Backup) error {
	// Rename first, so that an interruption leaves no partial backup.
	part := filepath.Join(d.root, partPrefix+b.GetId())
	return errors.Join(os.Rename(filepath.Join(d.root, b.GetId()), part), os.RemoveAll(part))
}

// Tidy deletes incomplete backups that a crashed agent left in backup directories.
func (k *Keeper) Tidy() {
	for _, place := range k.Places {
		if isURL(place) {
			continue
		}
		partial, _ := filepath.Glob(filepath.Join(escapeGlob(place), "*", "*", "*", partPrefix+"*"))
		for _, part := range partial {
			if release, err := (&directory{root: filepath.Dir(part)}).lock(); err == nil {
				release()
			}
		}
	}
}
