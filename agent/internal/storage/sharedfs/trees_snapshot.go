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
	"github.com/berthd/berth/internal/atomicfile"
	"github.com/berthd/berth/internal/persist"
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
	used, err := t.capture(ctx, dir, files, name, part)
	if err == nil {
		err = atomicfile.Write(filepath.Join(part, usageFile), fmt.Append(nil, img.Bytes, used), 0o600, atomicfile.SyncDir)
	}
	if err != nil {
		return "", errors.Join(err, discard())
	}
	return "", persist.Move(part, done)
}

// capture stores the content of a new snapshot, and returns its used space.
func (t Trees) capture(ctx context.Context, dir, files, name, part string) (int64, error) {
	if err := atomicfile.MkdirAll(part, 0o700); err != nil {
		return 0, err
	}
	if isCephFS(dir) {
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
	err = errors.Join(persist.Delete(t.fs.Log, filepath.Join(all, s.Name), cause), persist.Delete(t.fs.Log, filepath.Join(all, partPrefix+s.Name), cause))
	if err != nil || !isCephFS(dir) {
		return err
	}
	return deleteCephSnapshot(dir, s.Name)
}

// Revert implements storage.Snapshotter. The old content stays until its replacement is complete.
func (t Trees) Revert(ctx context.Context, img storage.Image, s storage.Snapshot) (err error) {
	dir, from, err := t.content(ctx, img, s)
	if err != nil {
		return err
	}
	live := filepath.Join(dir, liveDir)
	files, next, old := filepath.Join(live, filesDir), filepath.Join(live, "next"), filepath.Join(live, "old")
	tidy := func() error {
		cause := persist.Requested("a revert of volume " + img.Label)
		if _, err := os.Stat(files); errors.Is(err, fs.ErrNotExist) { // a crash between the renames, or a lost volume
			if err := persist.Move(old, files); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		return errors.Join(persist.Delete(t.fs.Log, next, cause), persist.Delete(t.fs.Log, old, cause))
	}
	if err := tidy(); err != nil {
		return err
	}
	// The quota is lifted while both copies exist. No task has the volume open.
	defer func() { err = errors.Join(err, tidy(), setSize(dir, img.Bytes)) }()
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
	if survey.NextSnapshot, survey.SharesBlocks = survey.Used, isCephFS(dir); !survey.SharesBlocks {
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
