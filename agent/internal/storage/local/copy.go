package local

import (
	"context"
	"os"
	"path/filepath"
	"strconv"

	"github.com/berthd/berth/agent/internal/storage"
)

// BeginCopy implements storage.Copier.
func (b *Backend) BeginCopy(ctx context.Context, img storage.Image, headerBytes int64) (string, error) {
	from, usage, err := b.file(ctx, img, storage.Snapshot{})
	if err != nil || hasReflinks(ctx, filepath.Dir(from)) {
		return "", err
	}
	if err := b.Reserve(ctx, usage.Used); err != nil {
		return "", err
	}
	scratch := filepath.Join(filepath.Dir(from), scratchFile)
	_ = os.Remove(scratch) // left by a crash
	if err := os.WriteFile(scratch, nil, 0o600); err != nil {
		return "", err
	}
	if _, err := storage.Run(ctx, "dd", "if="+from, "of="+scratch, "bs=1M", "iflag=count_bytes", "count="+strconv.FormatInt(headerBytes, 10), "status=none"); err != nil {
		return "", err
	}
	if err := b.extend(ctx, scratch, 0, storage.Image{Bytes: usage.Bytes}); err != nil {
		return "", err
	}
	// Where holes cannot be punched, as on NFS 3, a mirror would allocate the whole size.
	if _, err := storage.Run(ctx, "fallocate", "--punch-hole", "-o", strconv.FormatInt(headerBytes, 10), "-l", "1MiB", scratch); err != nil {
		return "", os.Remove(scratch)
	}
	return scratch, nil
}

// CommitCopy implements storage.Copier.
func (b *Backend) CommitCopy(ctx context.Context, img storage.Image, name string) error {
	dir, err := b.Dir(ctx, img)
	if err == nil {
		err = flush(ctx, filepath.Join(dir, scratchFile))
	}
	if err != nil {
		return err
	}
	return commitScratch(dir, name)
}

// CheckRevert implements storage.Copier.
func (b *Backend) CheckRevert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	if q, err := b.inspectQcow2(ctx, img); err != nil {
		return err
	} else if q != nil {
		return q.checkHas(s)
	}
	path, usage, err := b.file(ctx, img, s)
	switch {
	case err != nil:
		return err
	case img.Thick:
		return b.Reserve(ctx, img.Bytes)
	case hasReflinks(ctx, filepath.Dir(filepath.Dir(path))):
		return nil
	}
	return b.Reserve(ctx, usage.Used)
}
