package sharedfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
)

// partPrefix starts the name of an incomplete snapshot. No snapshot's name starts with a dot.
const partPrefix = ".part-"

// Snapshot implements storage.Snapshotter. Except on CephFS, it copies the files while tasks keep writing.
func (t Trees) Snapshot(ctx context.Context, img storage.Image, name string) (_ string, err error) {
	dir, files, err := t.content(ctx, img, storage.Snapshot{})
	if err != nil {
		return "", err
	}
	done, part := filepath.Join(dir, snapshotsDir, name), filepath.Join(dir, snapshotsDir, partPrefix+name)
	if _, err := os.Stat(done); !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	discard := func() error { return t.DeleteSnapshot(ctx, img, storage.Snapshot{Name: name}) }
	if err := discard(); err != nil { // left by a crash
		return "", err
	}
	if name != storage.TemporarySnapshot {
		t.discardAbandoned(dir)
	}
	used, err := t.capture(ctx, dir, files, name, part)
	if err == nil {
		err = atomicfile.Write(filepath.Join(part, usageFile), fmt.Append(nil, img.Bytes, used), 0o600, atomicfile.SyncDir)
	}
	if err != nil {
		return "", errors.Join(t.explainFull(ctx, err), discard())
	}
	return "", persist.Move(part, done)
}

// discardAbandoned deletes the incomplete snapshots that the servers have given up: they take one at a time, apart
// from the temporary one. A silent node may still be writing one, so the rename comes first. If that succeeds, the
// node can no longer complete its snapshot.
func (t Trees) discardAbandoned(dir string) {
	const trashPrefix = ".deleting-" // as in package persist
	all := filepath.Join(dir, snapshotsDir)
	entries, _ := os.ReadDir(all) // missing before the first snapshot
	for _, e := range entries {
		part, renamed := strings.CutPrefix(e.Name(), trashPrefix)
		name, ok := strings.CutPrefix(part, partPrefix)
		if !ok || name == storage.TemporarySnapshot || !renamed && persist.Move(filepath.Join(all, part), filepath.Join(all, trashPrefix+part)) != nil {
			continue
		}
		err := deleteCephSnapshot(dir, name)
		if err == nil {
			err = persist.Delete(t.fs.Log, filepath.Join(all, part), persist.Requested("a later snapshot"))
		}
		if err != nil {
			t.fs.Log.Warn("cannot delete an incomplete snapshot", "error", err)
		}
	}
}

// capture stores the content of a new snapshot, and returns its used space.
func (t Trees) capture(ctx context.Context, dir, files, name, part string) (int64, error) {
	if err := atomicfile.MkdirAll(part, 0o700); err != nil {
		return 0, err
	}
	if ceph, err := isCephFS(dir); err != nil {
		return 0, err
	} else if ceph {
		if err := os.Mkdir(cephSnapshot(dir, name), 0o700); err != nil {
			return 0, cephRefusal("create a snapshot", err)
		}
		return cephUsage(files)
	}
	to := filepath.Join(part, filesDir)
	if err := os.Mkdir(to, 0o700); err != nil {
		return 0, err
	}
	if err := t.copy(ctx, files, to); err != nil {
		return 0, err
	}
	return tree.Scan(ctx, to)
}

// DeleteSnapshot implements storage.Snapshotter.
func (t Trees) DeleteSnapshot(ctx context.Context, img storage.Image, s storage.Snapshot) error {
	dir, err := t.fs.Dir(ctx, img)
	if err != nil {
		return err
	}
	cause, all := persist.Requested("the deletion of a snapshot of volume "+img.Label), filepath.Join(dir, snapshotsDir)
	for _, path := range []string{filepath.Join(all, s.Name), filepath.Join(all, partPrefix+s.Name)} {
		if err := t.deleteIfFull(path, persist.Delete(t.fs.Log, path, cause)); err != nil {
			return err
		}
	}
	return deleteCephSnapshot(dir, s.Name)
}

// The directories of a revert, next to filesDir.
const nextDir, oldDir = "next", "old"

// repair undoes what an interrupted revert has done to a volume's content and quota. No revert may be running.
func (t Trees) repair(ctx context.Context, img storage.Image) error {
	dir, err := t.fs.Dir(ctx, img)
	if err != nil {
		return err
	}
	files := filepath.Join(dir, liveDir, filesDir)
	if _, err := freshStat(files); errors.Is(err, fs.ErrNotExist) {
		// The volume may be lost, or another node may be repairing it.
		if err := persist.Move(filepath.Join(dir, liveDir, oldDir), files); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return err
		}
	} else if err != nil {
		return err
	}
	return restoreQuota(dir)
}

// Revert implements storage.Snapshotter. The old content stays until its replacement is complete.
func (t Trees) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) (err error) {
	if err := t.repair(ctx, img); err != nil {
		return err
	}
	dir, from, err := t.content(ctx, img, s)
	if err != nil {
		return err
	}
	live := filepath.Join(dir, liveDir)
	files, next, old := filepath.Join(live, filesDir), filepath.Join(live, nextDir), filepath.Join(live, oldDir)
	tidy := func() error {
		cause := persist.Requested("a revert of volume " + img.Label)
		return errors.Join(persist.Delete(t.fs.Log, next, cause), persist.Delete(t.fs.Log, old, cause))
	}
	if err := tidy(); err != nil {
		return err
	}
	// The quota is lifted while both copies exist. No task has the volume open.
	defer func() {
		if failure := t.repair(context.WithoutCancel(ctx), img); failure != nil { // old may be the only content
			err = errors.Join(err, failure)
		} else if failure := tidy(); failure != nil {
			t.fs.Log.Warn("cannot delete the files that a revert has left; the next revert does", "volume", img.Label, "error", failure)
		}
	}()
	if err := errors.Join(setQuota(dir, 0), os.Mkdir(next, 0o700)); err != nil {
		return err
	}
	if err := t.copy(ctx, from, next); err != nil {
		return err
	}
	if err := persist.Move(files, old); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	storage.Failpoint()
	tree.Evict(files)
	return persist.Move(next, files)
}

// Survey implements storage.Surveyor.
func (t Trees) Survey(ctx context.Context, img storage.Image) (survey storage.Survey, err error) {
	if survey.Usage, err = t.Stat(ctx, img); err != nil {
		return survey, err
	}
	dir, err := t.fs.Dir(ctx, img)
	if err != nil {
		return survey, err
	}
	if survey.SharesBlocks, err = isCephFS(dir); err != nil {
		return survey, err
	}
	if survey.NextSnapshot = survey.Used; !survey.SharesBlocks {
		survey.NextSnapshot = cmp.Or(survey.Used, survey.Bytes) // it may not have been measured yet
	}
	entries, err := os.ReadDir(filepath.Join(dir, snapshotsDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return survey, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		s, err := readSnapshot(filepath.Join(dir, snapshotsDir, e.Name()))
		if err == nil {
			survey.Snapshots = append(survey.Snapshots, s)
		} else if !errors.Is(err, fs.ErrNotExist) { // otherwise it has just been deleted
			return survey, err
		}
	}
	return survey, nil
}

func readSnapshot(dir string) (s storage.StoredSnapshot, err error) {
	text, err := os.ReadFile(filepath.Join(dir, usageFile))
	if err != nil {
		return s, err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return s, err
	}
	s.Name, s.Created = filepath.Base(dir), info.ModTime()
	_, err = fmt.Sscan(string(text), &s.Bytes, &s.Used)
	return s, err
}
