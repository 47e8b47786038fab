package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// Concurrent runs of restic init all succeed, and leave one repository with several master keys. Backups
// to it also succeed, but cannot be read. A directory is therefore created under another name and then
// renamed. S3 has no rename, so the repository is created locally, and s3Store.create uploads it.

// Create creates the repository if it does not exist.
func (r *Repository) Create(ctx context.Context) error {
	_, err := r.Prepare(ctx, Labels{labelID: "none"})
	return err
}

// Prepare is like Snapshots, but creates the repository if it does not exist.
func (r *Repository) Prepare(ctx context.Context, labels Labels) ([]Snapshot, error) {
	all, err := r.snapshots(ctx, labels)
	if !problem.Is(err, problem.NotFound) {
		return r.owned(all), err
	}
	initErr := r.initialize(ctx, r.namespace) // fails if another node was faster
	if initErr == nil {
		return nil, nil
	}
	if all, err = r.snapshots(ctx, labels); err != nil {
		return nil, initErr
	}
	return r.owned(all), nil
}

func (r *Repository) initialize(ctx context.Context, name string) error {
	if r.s3 != nil {
		own, err := r.newSeed(ctx)
		if err != nil {
			return err
		}
		if err := r.s3.create(ctx, name, own); err != nil {
			return problem.New(problem.Unavailable, "target", "cannot create the backup repository %s: %w", r.location(name), err)
		}
		return nil
	}
	draft := ".new-" + rand.Text()
	defer deleteDraft(r.location(draft))
	if err := r.run(ctx, command{repository: draft, args: []string{"init"}, uncached: true}); err != nil {
		return err
	}
	_ = syscall.Rmdir(r.location(name)) // an operator may have created an empty directory
	if err := atomicfile.Rename(r.location(draft), r.location(name)); err != nil {
		return problem.New(problem.Unavailable, "target", "cannot create the backup repository: %w", err).
			WithRemedy("make sure that %s is absent or empty, and is not a mount point", r.location(name))
	}
	return nil
}

func deleteDraft(dir string) {
	_ = persist.Delete(slog.New(slog.DiscardHandler), dir, persist.Requested("the creation of a backup repository")) // it has no backups
}

// newSeed returns the files of a new repository with r's password.
func (r *Repository) newSeed(ctx context.Context) (seed, error) {
	dir, err := os.MkdirTemp("", "berth-restic-")
	if err != nil {
		return seed{}, err
	}
	defer deleteDraft(dir)
	local := &Repository{root: dir, env: r.env}
	if err := local.run(ctx, command{args: []string{"init"}, uncached: true}); err != nil {
		return seed{}, err
	}
	keys, _ := filepath.Glob(filepath.Join(dir, "keys", "*"))
	if len(keys) != 1 {
		return seed{}, fmt.Errorf("restic init has created %d keys instead of one", len(keys))
	}
	key, keyErr := os.ReadFile(keys[0])
	config, err := os.ReadFile(filepath.Join(dir, "config"))
	return seed{filepath.Base(keys[0]), key, config}, errors.Join(keyErr, err)
}
