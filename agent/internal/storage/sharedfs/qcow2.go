package sharedfs

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/local"
	"github.com/berthd/berth/problem"
)

// A late write of a fenced node, or a second writer, can make a whole qcow2 image unreadable. That format therefore needs
// a filesystem whose locks reach all nodes, and which refuses the I/O of a client that has lost its locks (docs/develop/design/storage.md).

// fencingTypes are the types of those filesystems. One on a local disk has only clients in the same kernel.
var fencingTypes = []string{"nfs4", "ceph", "ext4", "xfs", "btrfs", "zfs"}

func hasFencingLocks(m *mountinfo.Info) bool {
	return slices.Contains(fencingTypes, m.FSType) && !slices.ContainsFunc(strings.Split(m.VFSOptions, ","), func(option string) bool {
		return strings.HasPrefix(option, "local_lock=") && option != "local_lock=none"
	})
}

// checkQcow2 is local.Backend's CheckQcow2.
func checkQcow2(root string) error {
	mount, err := mountOf(root)
	if err != nil {
		return err
	}
	if mount != nil && hasFencingLocks(mount) {
		return nil
	}
	return problem.New(problem.Unsupported, "pool", "the node has mounted the pool without the file locks that its qcow2 disks need").
		WithRemedy("mount it with NFS 4 or the kernel's CephFS client")
}

// Probe implements storage.Backend. The operator may mount a pool differently on each node, so a node that cannot use
// qcow2 keeps the others from creating it.
// The marker _pools/POOL/.raw-only stays until the operator deletes it.
func (b *Backend) Probe(ctx context.Context) (storage.Usage, error) {
	usage, err := b.Backend.Probe(ctx)
	if err != nil || b.spec.GetType() != "mounted" || !problem.Is(checkQcow2(b.spec.GetSource()), problem.Unsupported) {
		return usage, err
	}
	marker := filepath.Join(b.spec.GetSource(), b.Subdir, local.RawOnlyFile)
	if _, err := os.Stat(marker); err != nil {
		if _, err := storage.Run(ctx, "install", "-D", "-m", "600", os.DevNull, marker); err != nil { // a full pool must stay usable
			b.Log.Warn("cannot mark the pool as one for raw disks", "error", err)
		}
	}
	return usage, nil
}

const (
	// snapshotsLock is the file in a volume's directory that LockSnapshots locks.
	snapshotsLock = "lock"
	// lockTimeout limits the wait for that lock, and for its release.
	lockTimeout = 3 * time.Second
	// exitLocked is the exit status of flock if another node has the lock.
	exitLocked = 75
)

// heldLock is a lock that the callers on one node share.
type heldLock struct {
	callers int
	release func()
}

// held has a *heldLock for each node and image. A caller changes one only with the same key of heldKeys.
var (
	held     sync.Map
	heldKeys storage.Locks
)

// LockSnapshots implements storage.SnapshotLocker.
// One node at a time uses a disk's snapshots, so they cannot change after a move until the old node has finished its backup or export, or
// after the migration of a paused VM until that resumes.
func (b *Backend) LockSnapshots(ctx context.Context, img storage.Image) (unlock func(), err error) {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return nil, err
	}
	key := b.pool.NodeID + "/" + b.pool.Name + "/" + img.ID
	done, err := heldKeys.Lock(ctx, key)
	if err != nil {
		return nil, err
	}
	defer done()
	value, _ := held.Load(key)
	lock, ok := value.(*heldLock)
	if !ok {
		lock = &heldLock{}
		if lock.release, err = lockFile(ctx, filepath.Join(dir, snapshotsLock)); storage.ExitCode(err) == exitLocked {
			return nil, problem.New(problem.Unavailable, "", "another node is reading the snapshots of volume %s", img.Label).
				WithRemedy("try again when its backup, export or copy has finished")
		} else if err != nil {
			return nil, err
		}
		held.Store(key, lock)
	}
	lock.callers++
	return func() {
		done, _ := heldKeys.Lock(context.WithoutCancel(ctx), key) // fails only if its context is cancelled
		defer done()
		if lock.callers--; lock.callers == 0 {
			held.Delete(key)
			lock.release()
		}
	}, nil
}

// lockFile locks a file in a child process, because the agent must have no file open on a filesystem that may hang.
// The process exits with the agent.
func lockFile(ctx context.Context, path string) (release func(), err error) {
	if err := storage.Need("flock"); err != nil {
		return nil, err
	}
	running, kill := context.WithCancel(context.WithoutCancel(ctx))
	cmd := exec.CommandContext(running, "flock", "--no-fork", "--timeout", strconv.Itoa(int(lockTimeout.Seconds())),
		"--conflict-exit-code", strconv.Itoa(exitLocked), path, "sh", "-c", "echo && exec sleep infinity")
	locked, exited := make(firstWrite, 1), make(chan error, 1)
	cmd.Stdout = locked
	go func() { exited <- storage.Wait(running, cmd) }()
	select {
	case <-locked:
		return func() {
			kill()
			select {
			case <-exited: //nolint:errcheck // it was killed
			case <-time.After(lockTimeout):
			}
		}, nil
	case err = <-exited:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	kill()
	return nil, err
}

// firstWrite is a writer that discards its input. The channel has a value once there was any.
type firstWrite chan struct{}

func (w firstWrite) Write(p []byte) (int, error) {
	select {
	case w <- struct{}{}:
	default:
	}
	return len(p), nil
}
