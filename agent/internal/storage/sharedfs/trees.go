package sharedfs

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

// The entries of a shared volume's directory. Tasks see only live/files, so they cannot change the quota.
//
//	ID/size                  the size in bytes
//	ID/live/                 has the quota and the snapshots on CephFS
//	ID/live/files/           the content
//	ID/snapshots/NAME/usage  the snapshot's size and used space
//	ID/snapshots/NAME/files  its content, except on CephFS
const (
	sizeFile     = "size"
	liveDir      = "live"
	filesDir     = "files"
	snapshotsDir = "snapshots"
	usageFile    = "usage"
)

// Trees is the backend of shared volumes, which are directories. It has no leases and no fence.
type Trees struct{ fs *Backend }

var (
	_ storage.Stager   = Trees{}
	_ storage.Cloner   = Trees{}
	_ storage.Surveyor = Trees{}
	_ storage.Limiter  = Trees{}
)

// NewTrees returns the backend without accessing the filesystem.
func NewTrees(p storage.Pool) (Trees, error) {
	b, err := New(p)
	return Trees{b}, err
}

// Capabilities implements storage.Backend.
func (Trees) Capabilities() storage.Capabilities { return storage.Capabilities{Shared: true} }

// Probe implements storage.Backend.
func (t Trees) Probe(ctx context.Context) (storage.Usage, error) { return t.fs.Probe(ctx) }

// List implements storage.Lister.
func (t Trees) List(ctx context.Context) ([]string, error) { return t.fs.List(ctx) }

// Relabel implements storage.Labeler.
func (t Trees) Relabel(ctx context.Context, img storage.Image) error { return t.fs.Relabel(ctx, img) }

// content returns a volume's directory, and the existing content of the volume or of a snapshot.
func (t Trees) content(ctx context.Context, img storage.Image, s storage.Snapshot) (dir, files string, err error) {
	if dir, err = t.fs.Dir(ctx, img); err != nil {
		return "", "", err
	}
	ceph, err := isCephFS(dir)
	switch files = filepath.Join(dir, liveDir, filesDir); {
	case err != nil:
		return "", "", err
	case s.Name != "" && ceph:
		// ceph-fuse 16 can fail the lookup of a snapshot's entry until it has listed the directory.
		_, _ = os.ReadDir(cephSnapshot(dir, s.Name))
		files = filepath.Join(cephSnapshot(dir, s.Name), filesDir)
	case s.Name != "":
		files = filepath.Join(dir, snapshotsDir, s.Name, filesDir)
	}
	if _, err = freshStat(files); errors.Is(err, fs.ErrNotExist) {
		// Tenants see this message, so it has no path.
		return "", "", problem.New(problem.NotFound, "", "the data of %s is missing from its pool", strings.TrimSuffix(img.Label+"@"+s.Name, "@")).
			WithRemedy("see berth volume status")
	}
	return dir, files, err
}

// freshStat is os.Stat without NFS's attribute cache, which would hide that a revert has replaced a directory.
func freshStat(path string) (fs.FileInfo, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// Create implements storage.Backend.
func (t Trees) Create(ctx context.Context, img storage.Image) (_ map[string]string, err error) {
	defer func() { err = t.explainFull(ctx, err) }()
	data, err := t.fs.Stage(ctx, img)
	if err != nil {
		return nil, err
	}
	live := filepath.Join(filepath.Dir(data), liveDir)
	if err := os.MkdirAll(filepath.Join(live, filesDir), 0o700); err != nil {
		return nil, err
	}
	return nil, reserveSnapshots(live)
}

// Clone implements storage.Cloner.
func (t Trees) Clone(ctx context.Context, img, source storage.Image, s storage.Snapshot) (map[string]string, error) {
	_, from, err := t.content(ctx, source, s)
	if err != nil {
		return nil, err
	}
	if _, err := t.Create(ctx, img); err != nil {
		return nil, err
	}
	_, to, err := t.content(ctx, img, storage.Snapshot{})
	if err != nil {
		return nil, err
	}
	return nil, t.copy(ctx, from, to)
}

// copy copies a tree unless that would fill the pool.
func (t Trees) copy(ctx context.Context, from, to string) error {
	before, err := freshStat(from)
	if err != nil {
		return err
	}
	used, err := tree.Scan(ctx, from)
	if err == nil {
		err = t.fs.Reserve(ctx, used)
	}
	if err == nil {
		err = tree.Copy(ctx, t.fs.pool.Dir, from, to)
	}
	if err != nil {
		return err
	}
	if after, err := freshStat(from); err != nil || !os.SameFile(before, after) { // the copy would lack the files that were deleted
		return problem.New(problem.Unavailable, "", "the volume was reverted or deleted during the copy").WithRemedy("try again")
	}
	return nil
}

// Commit implements storage.Stager. The quota starts here: a source may have exceeded its own slightly.
func (t Trees) Commit(ctx context.Context, img storage.Image) error {
	dir, err := t.fs.Dir(ctx, img)
	if err == nil {
		err = setSize(dir, img.Bytes)
	}
	if err != nil {
		return err
	}
	return persist.Move(dir, filepath.Join(filepath.Dir(dir), img.ID))
}

func setSize(dir string, bytes int64) error {
	if err := setQuota(dir, bytes); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, sizeFile), []byte(strconv.FormatInt(bytes, 10)), 0o600, atomicfile.SyncDir)
}

func sizeOf(dir string) (int64, error) {
	text, err := os.ReadFile(filepath.Join(dir, sizeFile))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(text), 10, 64)
}

// Stat implements storage.Backend. The used space may be some time old, and is 0 until it has been measured.
func (t Trees) Stat(ctx context.Context, img storage.Image) (u storage.Usage, err error) {
	dir, files, err := t.content(ctx, img, storage.Snapshot{})
	if err != nil {
		return u, err
	}
	if u.Used, err = cephUsage(files); err != nil {
		u.Used = tree.Usage(ctx, files)
	}
	u.Bytes, err = sizeOf(dir)
	return u, err
}

// EnforcesSize implements storage.Limiter.
func (t Trees) EnforcesSize(ctx context.Context, img storage.Image) bool {
	dir, err := t.fs.Dir(ctx, img)
	if err != nil {
		return false
	}
	ceph, _ := isCephFS(dir) // in doubt, the volume gets a warning
	return ceph
}

// Grow implements storage.Backend.
func (t Trees) Grow(ctx context.Context, img storage.Image) error {
	dir, _, err := t.content(ctx, img, storage.Snapshot{})
	if err != nil {
		return err
	}
	size, err := sizeOf(dir)
	if err != nil {
		return err
	}
	return t.explainFull(ctx, setSize(dir, max(size, img.Bytes)))
}

// Destroy implements storage.Backend. The deletion follows no symbolic link.
func (t Trees) Destroy(ctx context.Context, img storage.Image) error {
	dir, err := t.fs.Dir(ctx, img)
	if err == nil {
		err = deleteCephSnapshots(dir)
	}
	if err != nil {
		return err
	}
	tree.Evict(filepath.Join(dir, liveDir, filesDir))
	return t.deleteIfFull(dir, t.fs.Destroy(ctx, img))
}

// explainFull replaces the error with which a full CephFS denies changes. It returns any other error, or nil, unchanged.
func (t Trees) explainFull(ctx context.Context, err error) error {
	if !errors.Is(err, syscall.EACCES) {
		return err
	}
	root, rootErr := t.fs.Root(ctx)
	if rootErr != nil {
		return err
	}
	var st syscall.Statfs_t
	if ceph, _ := isCephFS(root); !ceph || syscall.Statfs(root, &st) != nil || st.Bavail > 0 {
		return err
	}
	return storage.Full("CephFS has no space left")
}

// deleteIfFull deletes a directory in place if its deletion has failed as it does on a full CephFS, which refuses
// to rename. Otherwise it returns err.
func (t Trees) deleteIfFull(dir string, err error) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EACCES) {
		return err
	}
	if ceph, _ := isCephFS(dir); !ceph {
		return err
	}
	t.fs.Log.Info("deleting persistent data in place", "path", dir, "reason", err)
	return os.RemoveAll(dir)
}

// Attach implements storage.Backend. The device is a directory.
func (t Trees) Attach(ctx context.Context, img storage.Image, use storage.Use) (storage.Device, error) {
	if img.Stage == "" && use.Snapshot.Name == "" { // the servers admit no task during a revert
		if err := t.repair(ctx, img); err != nil {
			return storage.Device{}, err
		}
	}
	_, files, err := t.content(ctx, img, use.Snapshot)
	return storage.Device{Path: files}, err
}

// Detach implements storage.Backend.
func (Trees) Detach(context.Context, storage.Image, storage.Use) error { return nil }
