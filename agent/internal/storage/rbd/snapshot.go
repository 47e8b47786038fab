package rbd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

const (
	// revertMark precedes the name of the snapshot that an unfinished rollback restores.
	revertMark = "revert:"
	// maxAncestors limits a chain of clones. The kernel client supports 16.
	maxAncestors = 8
)

// Snapshot implements storage.Snapshotter.
func (b *Backend) Snapshot(ctx context.Context, img storage.Image, name string) (string, error) {
	return "", ignore(problem.Exists, b.write(ctx, "snap", "create", b.spec(img, name)))
}

// DeleteSnapshot implements storage.Snapshotter. Ceph keeps the data that clones need until they are
// flattened or removed.
func (b *Backend) DeleteSnapshot(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	return ignore(problem.NotFound, b.rbd(ctx, "snap", "rm", "--no-progress", b.spec(img, s.Name)))
}

// Revert implements storage.Snapshotter. A rollback is not atomic, so Attach finishes one that was
// interrupted.
func (b *Backend) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	if err := b.rbd(ctx, "info", b.spec(img, s.Name)); err != nil {
		return err
	}
	if err := b.breakLocks(ctx, img); err != nil {
		return err
	}
	if err := b.finishRevert(ctx, img); err != nil {
		return err
	}
	if err := b.mark(ctx, img, revertMark+s.Name); err != nil {
		return err
	}
	return b.finishRevert(ctx, img)
}

// CheckReverted returns an error if a rollback was interrupted, so that the image has a mix of two states.
func (b *Backend) CheckReverted(ctx context.Context, img storage.Image) error {
	marks, err := b.marks(ctx, img)
	if slices.ContainsFunc(marks, func(mark string) bool { return strings.HasPrefix(mark, revertMark) }) {
		return problem.New(problem.Conflict, "", "the revert of volume %s has not finished", img.Label).WithRemedy("repeat it")
	}
	return err
}

func (b *Backend) finishRevert(ctx context.Context, img storage.Image) error {
	marks, err := b.marks(ctx, img)
	i := slices.IndexFunc(marks, func(mark string) bool { return strings.HasPrefix(mark, revertMark) })
	if i < 0 {
		return err
	}
	if err := b.rbd(ctx, "snap", "rollback", "--no-progress", b.spec(img, strings.TrimPrefix(marks[i], revertMark))); err != nil {
		return err
	}
	if err := b.Grow(ctx, img); err != nil {
		return err
	}
	// The restored object map hides the changes of the rollback from rbd-mirror, whose copy would be corrupt.
	var info imageInfo
	if err = b.query(ctx, &info, "rbd", "info", b.spec(img, "")); err == nil && info.Mirroring != nil {
		err = b.rbd(ctx, "object-map", "rebuild", "--no-progress", b.spec(img, ""))
	}
	if err != nil {
		return err
	}
	return b.unmark(ctx, img, marks[i])
}

// Clone implements storage.Cloner. The clone shares the source's data, but does not prevent the
// deletion of the source or its snapshot.
func (b *Backend) Clone(ctx context.Context, img, source storage.Image, s storage.Snapshot) (_ map[string]string, err error) {
	if img.Thick || b.ancestors(ctx, source) >= maxAncestors {
		return nil, errors.ErrUnsupported
	}
	if err := b.discardStages(ctx, baseName(img)); err != nil {
		return nil, err
	}
	if s.Name == "" {
		s.Name = "+clone-" + img.ID
		if err := b.DeleteSnapshot(ctx, source, s); err != nil { // left by a crash
			return nil, err
		}
		if _, err := b.Snapshot(ctx, source, s.Name); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, b.DeleteSnapshot(context.WithoutCancel(ctx), source, s)) }()
	}
	if err := b.write(ctx, "clone", "--rbd_default_clone_format=2", features, b.spec(source, s.Name), b.spec(img, "")); err != nil {
		return nil, err
	}
	return nil, b.Grow(ctx, img)
}

// ancestors returns the length of an image's chain of parents, up to maxAncestors.
func (b *Backend) ancestors(ctx context.Context, img storage.Image) (n int) {
	for spec := b.spec(img, ""); n < maxAncestors; n++ {
		var info imageInfo
		if b.query(ctx, &info, "rbd", "info", spec) != nil || info.Parent == nil {
			break
		}
		spec = info.Parent.Pool + "/" + info.Parent.Image
	}
	return n
}
