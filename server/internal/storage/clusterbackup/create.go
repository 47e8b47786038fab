package clusterbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/storage/backup/backupfile"
	"github.com/berthd/berth/internal/storage/backup/cluster"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

// create stages a backup next to the image store, and uploads it. The images are hard links, so the
// staging needs space only for the state.
func (s *Service) create(ctx context.Context, t *target) (*berthv1.ClusterBackup, error) {
	if s.Images == nil {
		return nil, problem.New(problem.Unsupported, "", "this server has no data directory")
	}
	if err := t.Create(ctx); err != nil {
		return nil, err
	}
	dir, err := s.Images.Files().MkdirTemp()
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	before := s.Store.View()
	size, err := s.writeState(ctx, filepath.Join(dir, cluster.StateFile), t.passphrase)
	if err != nil {
		return nil, fmt.Errorf("saving the cluster's state: %w", err)
	}
	// The saved state is between the two views.
	after := s.Store.View()
	digests := slices.Concat(imagestore.Referenced(before), imagestore.Referenced(after))
	slices.Sort(digests)
	b := &berthv1.ClusterBackup{ClusterId: after.ClusterID(), Revision: before.Revision(), Size: uint64(size)}
	if err := s.linkImages(ctx, b, slices.Compact(digests), filepath.Join(dir, cluster.ImagesDir)); err != nil {
		return nil, err
	}
	if err := t.Save(ctx, b, dir); err != nil {
		return nil, err
	}
	s.Log.Info("backed up the cluster", "backup", b.GetId(), "bytes", b.GetSize(), "missing_image_files", b.GetMissingImageFiles())
	return b, nil
}

// writeState writes the file that berth operator snapshot save would, and returns its size.
func (s *Service) writeState(ctx context.Context, path, passphrase string) (int64, error) {
	header, err := s.Keys()
	if err == nil && len(header) > 0 {
		header, err = backupfile.Header(header, passphrase)
	}
	if err != nil {
		return 0, err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if _, err := f.Write(header); err != nil {
		return 0, err
	}
	if err := s.SaveState(ctx, f); err != nil {
		return 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), f.Close()
}

// linkImages creates dir with the image files, and counts them in b.
func (s *Service) linkImages(ctx context.Context, b *berthv1.ClusterBackup, digests []string, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, digest := range digests {
		switch size, err := s.Images.Link(ctx, digest, dir); {
		case errors.Is(err, imagestore.ErrNoCopy):
			b.MissingImageFiles++
		case err != nil:
			return fmt.Errorf("reading image file %s: %w", digest, err)
		default:
			b.ImageFiles, b.Size = b.GetImageFiles()+1, b.GetSize()+uint64(size)
		}
	}
	return nil
}
