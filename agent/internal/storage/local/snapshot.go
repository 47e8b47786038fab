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

// snapshotsDir is the directory with the files of a volume's snapshots.
const snapshotsDir = "snapshots"

func snapshotPath(dir, name string) string { return filepath.Join(dir, snapshotsDir, name+".raw") }

// scratchFile holds an incomplete snapshot or revert in a volume's directory.
const scratchFile = "copy.part"

// duplicate copies a raw image or its snapshot to the file to, with at least the size and allocation of img.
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

// Snapshot implements storage.Snapshotter.
func (b *Backend) Snapshot(ctx context.Context, img storage.Image, name string) (string, error) {
	if q, err := b.inspectQcow2(ctx, img); err != nil {
		return "", err
	} else if q != nil {
		return "", q.takeSnapshot(ctx, storage.Snapshot{Name: name})
	}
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
	for _, incomplete := range []string{filepath.Join(dir, scratchFile), memoryPath(dir, s) + partSuffix} {
		if err := os.Remove(incomplete); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	// The memory is first, because a survey finds it only through its snapshot.
	cause := persist.Requested("the deletion of a snapshot of volume " + img.Label)
	if err := persist.Delete(b.Log, memoryPath(dir, s), cause); err != nil {
		return err
	}
	if q, err := b.inspectQcow2(ctx, img); err != nil {
		return err
	} else if q != nil {
		return q.deleteSnapshot(ctx, s)
	}
	return persist.Delete(b.Log, snapshotPath(dir, s.Name), cause)
}

// Revert implements storage.Snapshotter. Raw content is replaced atomically.
func (b *Backend) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	if q, err := b.inspectQcow2(ctx, img); err != nil {
		return err
	} else if q != nil {
		return q.revert(ctx, s)
	}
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
