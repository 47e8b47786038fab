package disks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// The path of a directory on shared storage consists of names, so the directory records its job. A
// later job of that name sets the directory aside, where the bin entry of its last allocation finds it.

const ownerFile = ".owner"

// sharedOwner is the content of ownerFile. Directories that older agents created have none.
type sharedOwner struct {
	// Job is Job.create_revision.
	Job uint64 `json:"job"`
	// RestoreFor is set in a recycled directory: the allocation whose successor continues with it.
	RestoreFor string `json:"restore_for,omitempty"`
}

func readSharedOwner(dir string) (o sharedOwner, err error) {
	err = jsonfile.Read(filepath.Join(dir, ownerFile), &o)
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err != nil {
		err = fmt.Errorf("reading %s: %w", filepath.Join(dir, ownerFile), err)
	}
	return o, err
}

func (o sharedOwner) write(dir string) error {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return err
	}
	return writeJSON(dir, ownerFile, o)
}

// aside returns the path of a recycled directory.
func aside(dir, alloc string) string { return dir + "@" + filepath.Base(alloc) }

// eachShared calls f with each of r's directories on shared storage. It returns when ctx is cancelled,
// even if the storage hangs.
func (m *Manager) eachShared(ctx context.Context, r *record, f func(dir string) error) error {
	if r == nil || len(r.Shared) == 0 {
		return nil
	}
	done := make(chan error, 1)
	go func() {
		var err error
		for _, s := range r.Shared {
			if root := m.cfg.Storage[s.Storage]; root != "" && err == nil { // otherwise the driver fails
				if _, err = storage.Open(root, s.Storage); err == nil {
					err = f(filepath.Join(root, s.Place))
				}
			}
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// claimShared makes the allocation's directories on shared storage those of its job.
func (m *Manager) claimShared(ctx context.Context, o *Owner, t *hook.Task) error {
	r := m.load(o)
	if r == nil || r.Attached || o.Started || o.Alloc.GetIncoming() {
		return nil
	}
	own := sharedOwner{Job: r.JobRevision}
	return m.eachShared(ctx, r, func(dir string) error {
		if staged := stagedShared(dir, r); staged != "" {
			if _, err := setAside(ctx, dir); err != nil {
				return err
			}
			if err := persist.Move(staged, dir); err != nil {
				return err
			}
		}
		found, err := readSharedOwner(dir)
		if err != nil || found == own {
			return err
		}
		// An allocation that has run is from a restored snapshot. A predecessor on an older agent records no job.
		continues, _ := lease.LastHeldBy(dir, o.Alloc.GetPreviousAlloc()+"/")
		if found.Job != 0 && found.Job != own.Job && !continues && !o.ran() {
			to, err := setAside(ctx, dir)
			if err != nil {
				return err
			}
			if to != "" && ctx.Err() == nil {
				t.Event(eventKind, "starting with empty disks: those of an earlier job of this name are recycled as "+to)
			}
		}
		return own.write(dir)
	})
}

// setAside recycles a directory once its last holder, which may still be running, has lost the lease.
// It returns the new path, or "" if no VM has used the directory.
func setAside(ctx context.Context, dir string) (string, error) {
	holder, err := lease.LastHolder(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	before, err := readSharedOwner(dir)
	if err != nil {
		return "", err
	}
	last, _, _ := strings.Cut(holder.ID, "/")
	if last == "" {
		_ = os.Remove(filepath.Join(dir, ownerFile))
		if os.Remove(dir) == nil {
			return "", nil
		}
	}
	holder.ID += "+" // another holder, but of the same allocation
	if _, err := lease.Take(ctx, dir, holder, "", nil); err != nil {
		return "", err
	}
	if after, _ := readSharedOwner(dir); last != "" && after != before {
		return "", fmt.Errorf("%s was changed concurrently", dir)
	}
	to := aside(dir, cmp.Or(last, uuid.NewString()))
	if err := persist.Move(dir, to); err != nil {
		return "", err
	}
	return to, lease.GiveBack(to, holder.ID)
}

// stagedShared returns the recycled directory that is to replace dir for r's allocation, or "".
func stagedShared(dir string, r *record) string {
	for _, name := range subdirs(filepath.Dir(dir)) {
		path := filepath.Join(filepath.Dir(dir), name)
		if !strings.HasPrefix(path, dir+"@") {
			continue
		}
		if o, _ := readSharedOwner(path); o.Job == r.JobRevision && o.RestoreFor != "" && o.RestoreFor != r.ID {
			return path
		}
	}
	return ""
}

// stageShared has the next allocation of r's instance continue with the directories that allocation id
// has left on shared storage. It returns NotFound if there are none.
func (m *Manager) stageShared(ctx context.Context, r *record, id string) error {
	staged := false
	err := m.eachShared(ctx, r, func(dir string) error {
		if !exists(aside(dir, id)) {
			return nil
		}
		staged = true
		return sharedOwner{Job: r.JobRevision, RestoreFor: r.ID}.write(aside(dir, id))
	})
	if err != nil || staged {
		return err
	}
	return problem.New(problem.NotFound, "disk_id", "the shared storage of allocation %s has no recycled disks with the ID %s", r.ID, id).
		WithRemedy("restore them to a job of the same name, once it has started")
}
