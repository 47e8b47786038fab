package sharedfs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The files of an attachment, in Use.Dir.
const (
	// boundDir is a bind mount of the volume's directory. Its path identifies this attachment's open files.
	boundDir = "volume"
	// gateLink is the symlink through which QEMU opens the data. It exists only while the lease is valid.
	gateLink = "data"
	// lostFile holds the reason why the lease is lost.
	lostFile = "lost"

	writersDir = "writers"
)

// contenderPrefix starts the ID of a holder that takes a lease only to revoke it.
const contenderPrefix = "fence-"

func keeperOf(use storage.Use) storage.Daemon {
	return storage.Daemon(filepath.Join(use.Dir, "keeper"))
}

// Attach implements storage.Backend. A writable device has no path, because only a process can be
// stopped when the lease expires, and a loop device cannot.
func (b *Backend) Attach(ctx context.Context, img storage.Image, use storage.Use) (storage.Device, error) {
	device, err := b.Backend.Attach(ctx, img, use)
	if err != nil || use.ReadOnly || img.Stage != "" {
		return device, err
	}
	term, err := b.term(ctx)
	if err != nil {
		return storage.Device{}, err
	}
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return storage.Device{}, err
	}
	bound := filepath.Join(use.Dir, boundDir)
	if err := os.MkdirAll(bound, 0o700); err != nil {
		return storage.Device{}, err
	}
	if err := unix.Mount(dir, bound, "", unix.MS_BIND, ""); err != nil {
		return storage.Device{}, fmt.Errorf("binding the volume's directory: %w", err)
	}
	// The node's own lease comes first, so of two contenders at least one sees the other.
	own := filepath.Join(bound, writersDir, b.pool.NodeID)
	if err := os.MkdirAll(own, 0o700); err != nil {
		return storage.Device{}, err
	}
	if err := b.takeOwn(ctx, own, term); err != nil {
		return storage.Device{}, err
	}
	gate := filepath.Join(use.Dir, gateLink)
	open := func() bool { _, err := os.Lstat(gate); return err == nil }
	program := fmt.Sprintf("/proc/%d/exe", os.Getpid())
	if err := keeperOf(use).Start(ctx, "/", term, open, program, keeperName, use.Dir, b.pool.NodeID, b.pool.NodeName, term.String()); err != nil {
		return storage.Device{}, fmt.Errorf("starting the lease keeper: %w", err)
	}
	if use.Exclusive {
		if err := b.awaitOthers(ctx, filepath.Dir(own), term); err != nil {
			return storage.Device{}, err
		}
	}
	file := map[string]any{"driver": "file", "filename": gate}
	if device.Blockdev == nil { // raw
		return storage.Device{Blockdev: file}, nil
	}
	device.Blockdev["file"] = file
	return device, nil
}

// takeOwn takes this node's lease. It does not wait for a contender, which never writes to the volume. A
// contender that is still waiting sees the renewals, so its fence fails.
func (b *Backend) takeOwn(ctx context.Context, dir string, term time.Duration) error {
	last, err := lease.LastHolder(dir)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(last.ID, contenderPrefix) {
		last.ID = ""
	}
	_, err = lease.Take(ctx, dir, lease.Holder{ID: b.pool.NodeID, Node: b.pool.NodeName, Term: term}, last.ID, nil)
	return err
}

// awaitOthers waits until the lease of every other node is released or has expired. It protects the
// volume from a writer that the servers do not know, as after the restore of a cluster snapshot.
func (b *Backend) awaitOthers(ctx context.Context, writers string, term time.Duration) error {
	entries, err := os.ReadDir(writers)
	for _, e := range entries {
		if err == nil && e.Name() != b.pool.NodeID {
			err = b.outlast(ctx, filepath.Join(writers, e.Name()), term)
		}
	}
	return err
}

// outlast returns once a lease is released or has not been renewed for a term. Its holder cannot
// renew it afterwards.
func (b *Backend) outlast(ctx context.Context, dir string, term time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, 2*term)
	defer cancel()
	holder, status := b.contender(term), ""
	_, err := lease.Take(limited, dir, holder, "", func(message string) { status = message })
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return problem.New(problem.Unavailable, "", "%s", status)
	} else if err != nil {
		return err
	}
	return lease.GiveBack(dir, holder.ID)
}

// contender returns an identity that has never held a lease.
func (b *Backend) contender(term time.Duration) lease.Holder {
	return lease.Holder{ID: contenderPrefix + rand.Text(), Node: b.pool.NodeName, Term: term}
}

// Detach implements storage.Backend.
func (b *Backend) Detach(ctx context.Context, img storage.Image, use storage.Use) error {
	bound := filepath.Join(use.Dir, boundDir)
	if storage.MountAt(bound) == nil {
		return b.Backend.Detach(ctx, img, use)
	}
	if pids := users(bound); len(pids) > 0 {
		return fmt.Errorf("process %d still has the volume open", pids[0])
	}
	if err := keeperOf(use).Stop(ctx, 0); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	release := func() error { return lease.GiveBack(filepath.Join(bound, writersDir, b.pool.NodeID), b.pool.NodeID) }
	if err := storage.Abandonable(limited, release); err != nil {
		b.Log.Warn("cannot release the lease on a volume; it will expire", "error", err)
	}
	return storage.DetachMounts(bound)
}

// Check implements storage.Checker. It does not access the filesystem.
func (b *Backend) Check(_ context.Context, _ storage.Image, use storage.Use, _ []string) error {
	if reason, err := os.ReadFile(filepath.Join(use.Dir, lostFile)); err == nil {
		return fmt.Errorf("%w: %s", storage.ErrLost, reason)
	}
	if keeper := keeperOf(use); keeper.Started() && !keeper.Running() {
		_ = os.Remove(filepath.Join(use.Dir, gateLink))
		signal(filepath.Join(use.Dir, boundDir), unix.SIGKILL)
		return fmt.Errorf("%w: the process that renews the lease has exited", storage.ErrLost)
	}
	return nil
}

// Fence implements storage.Fencer. It takes one lease term. A revoked lease needs no renewal.
func (b *Backend) Fence(ctx context.Context, img storage.Image, w *berthv1.VolumeWriter, _ []*berthv1.VolumeWriter) ([]string, error) {
	if w.GetFenceTime() != nil {
		return nil, nil
	}
	if !filepath.IsLocal(w.GetNodeId()) {
		return nil, problem.New(problem.Invalid, "writer", "invalid node ID %q", w.GetNodeId())
	}
	term, err := b.term(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return nil, err
	}
	dir = filepath.Join(dir, writersDir, w.GetNodeId())
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return nil, nil // if the node takes its lease later, it finds the new writer's
	}
	held, err := lease.LastHeldBy(dir, w.GetNodeId())
	if err == nil && held {
		// The holder's next renewal fails. It stops within two thirds of the term even if it sees nothing.
		_, err = lease.Take(ctx, dir, b.contender(term), w.GetNodeId(), nil)
	}
	if err != nil {
		return nil, err
	}
	return nil, b.outlast(ctx, dir, term)
}

// Unfence implements storage.Fencer. The node can take a new lease at any time.
func (*Backend) Unfence(context.Context, storage.Image, *berthv1.VolumeWriter) error { return nil }
