package local

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

func snapshotPath(dir, name string) string { return filepath.Join(dir, "snapshots", name+".raw") }

// scratchFile holds an incomplete snapshot or revert in a volume's directory.
const scratchFile = "copy.part"

// duplicate copies an image or a snapshot to the file to, with at least the size and allocation of img.
func (b *Backend) duplicate(ctx context.Context, source storage.Image, s storage.Snapshot, to string, img storage.Image) error {
	from, usage, err := b.file(ctx, source, s)
	if err != nil {
		return err
	}
	_ = os.Remove(to) // left by a crash
	if !img.Thick {
		_, err = storage.Run(ctx, "cp", "--reflink=always", "--", from, to)
	}
	if img.Thick || err != nil {
		if err = b.Reserve(ctx, usage.Used); err == nil {
			err = copySparse(ctx, from, to)
		}
	}
	if err == nil {
		err = b.extend(ctx, to, 0, img)
	}
	if err != nil {
		_ = os.Remove(to) // an incomplete copy, which would keep the pool full
	}
	return err
}

// copySparse copies a file without allocating its holes and zeros.
func copySparse(ctx context.Context, from, to string) error {
	_, err := storage.Run(ctx, "cp", "--sparse=always", "--reflink=never", "--", from, to)
	if storage.ExitCode(err) <= 0 {
		return err
	}
	// cp fails if it cannot seek to the next data, as on CIFS with Samba 4.17. dd reads the holes too.
	if err = os.WriteFile(to, nil, 0o600); err == nil {
		_, err = storage.Run(ctx, "dd", "if="+from, "of="+to, "bs=64K", "conv=sparse", "status=none")
	}
	return err
}

// Clone implements storage.Cloner.
func (b *Backend) Clone(ctx context.Context, img, source storage.Image, s storage.Snapshot) (map[string]string, error) {
	path, err := b.Stage(ctx, img)
	if err != nil {
		return nil, err
	}
	return nil, b.duplicate(ctx, source, s, path, img)
}

// Snapshot implements storage.Snapshotter.
func (b *Backend) Snapshot(ctx context.Context, img storage.Image, name string) (string, error) {
	if _, _, err := b.file(ctx, img, storage.Snapshot{Name: name}); !problem.Is(err, problem.NotFound) {
		return "", err
	}
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return "", err
	}
	if err := b.duplicate(ctx, img, storage.Snapshot{}, filepath.Join(dir, scratchFile), storage.Image{}); err != nil {
		return "", err
	}
	return "", commitScratch(dir, name)
}

// commitScratch turns the scratch file in a volume's directory into a snapshot.
func commitScratch(dir, name string) error {
	path := snapshotPath(dir, name)
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return persist.Move(filepath.Join(dir, scratchFile), path)
}

// DeleteSnapshot implements storage.Snapshotter.
func (b *Backend) DeleteSnapshot(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(dir, scratchFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return persist.Delete(b.Log, snapshotPath(dir, s.Name), persist.Requested("the deletion of a snapshot of volume "+img.Label))
}

// Revert implements storage.Snapshotter. The content is replaced atomically.
func (b *Backend) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return err
	}
	scratch := filepath.Join(dir, scratchFile)
	if err := b.duplicate(ctx, img, s, scratch, img); err != nil {
		return err
	}
	return atomicfile.Rename(scratch, filepath.Join(dir, DataFile))
}
