package backup

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"syscall"

	"github.com/berthd/berth/internal/atomicfile"
	"github.com/berthd/berth/internal/persist"
	"github.com/berthd/berth/problem"
)

// Concurrent runs of restic init all succeed, and leave one repository with several master keys. Backups
// to it also succeed, but cannot be read. A directory is therefore created under another name and then
// renamed. S3 has no rename, so the servers let one node at a time call Create.

// s3CreateMu serializes this node's creations of repositories on S3.
var s3CreateMu sync.Mutex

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
	if r.dir == "" {
		s3CreateMu.Lock()
		defer s3CreateMu.Unlock()
		return r.run(ctx, command{repository: name, args: []string{"init"}})
	}
	draft := ".new-" + rand.Text()
	defer func() {
		_ = persist.Delete(slog.New(slog.DiscardHandler), r.location(draft), persist.Requested("the creation of a backup repository")) // it has no backups
	}()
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
