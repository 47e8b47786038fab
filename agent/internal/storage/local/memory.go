package local

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// partSuffix marks incomplete memory.
const partSuffix = ".part"

func memoryPath(dir string, s storage.Snapshot) string {
	return filepath.Join(dir, snapshotsDir, s.Name+".memory")
}

// BeginMemory implements storage.MemoryStore.
func (b *Backend) BeginMemory(ctx context.Context, img storage.Image, s storage.Snapshot) (string, error) {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return "", err
	}
	if err := os.Mkdir(filepath.Join(dir, snapshotsDir), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	path := memoryPath(dir, s) + partSuffix
	return path, os.WriteFile(path, nil, 0o600)
}

// CommitMemory implements storage.MemoryStore.
func (b *Backend) CommitMemory(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return err
	}
	path := memoryPath(dir, s)
	if err := flush(ctx, path+partSuffix, dir); err != nil {
		return err
	}
	return atomicfile.Rename(path+partSuffix, path)
}

// Memory implements storage.MemoryStore.
func (b *Backend) Memory(ctx context.Context, img storage.Image, s storage.Snapshot) (string, int64, error) {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return "", 0, err
	}
	info, err := os.Stat(memoryPath(dir, s))
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return "", 0, problem.New(problem.NotFound, "", "the pool of volume %s no longer holds the snapshot's memory", img.Label)
	} else if err != nil {
		return "", 0, err
	}
	return memoryPath(dir, s), info.Size(), nil
}
