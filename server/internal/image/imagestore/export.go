package imagestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/berthd/berth/problem"
)

// Dir returns the directory of the image store in a server's data directory.
func Dir(dataDir string) string { return filepath.Join(dataDir, "cluster-images") }

// MkdirTemp creates a directory on the store's filesystem. The caller removes it; otherwise the next
// Open of the store does.
func (s *Store) MkdirTemp() (string, error) {
	dir, err := os.MkdirTemp(filepath.Join(s.dir, "temp"), "")
	return dir, diskError(err)
}

// Add stores the content of r if accept returns nil for its digest.
func (s *Store) Add(r io.Reader, accept func(digest string) error) (digest string, err error) {
	in, err := s.Begin()
	if err != nil {
		return "", err
	}
	defer in.Abort()
	if _, err := io.Copy(in, r); err != nil {
		return "", err
	}
	if err := accept(in.Digest()); err != nil {
		return "", err
	}
	return in.Digest(), in.Commit()
}

// Restore stores the content of a file that the state names.
func (k *Keeper) Restore(r io.Reader) (digest string, err error) {
	digest, err = k.cfg.Files.Add(r, func(digest string) error {
		if !k.referenced(digest) {
			return problem.New(problem.NotFound, "digest", "no image has a file with the digest %s", digest).WithRemedy("add new images with berth image import")
		}
		return nil
	})
	k.rescan()
	return digest, err
}

// Link checks a file against its digest, and hard-links it into dir, which must be from MkdirTemp.
// It first fetches a file that is missing or corrupt. The error is ErrNoCopy if that is impossible.
func (k *Keeper) Link(ctx context.Context, digest, dir string) (size int64, err error) {
	read := func() (int64, error) {
		if err := k.fetch(ctx, digest); err != nil {
			return 0, err
		}
		r, err := k.cfg.Files.Open(digest, 0)
		if err != nil {
			return 0, err
		}
		defer r.Close()
		return io.Copy(io.Discard, r)
	}
	if size, err = read(); err != nil && !errors.Is(err, ErrNoCopy) && !k.cfg.Files.Has(digest) { // it was corrupt
		size, err = read()
	}
	if err != nil {
		return 0, err
	}
	path := k.cfg.Files.path(digest)
	if err := os.Link(path, filepath.Join(dir, filepath.Base(path))); err != nil {
		return 0, fmt.Errorf("linking an image file: %w", diskError(err))
	}
	return size, nil
}
