package local

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// reflinks records, by device number and directory, whether a pool's filesystem can share blocks.
var reflinks sync.Map

// Survey implements storage.Surveyor. A snapshot that shares blocks counts with all of them, because the image
// can replace each.
func (b *Backend) Survey(ctx context.Context, img storage.Image) (survey storage.Survey, err error) {
	q, err := b.inspectQcow2(ctx, img)
	switch {
	case err != nil:
	case q != nil:
		survey = q.survey(ctx)
	default:
		survey, err = b.surveyRaw(ctx, img)
	}
	if err != nil {
		return survey, err
	}
	for i, s := range survey.Snapshots {
		_, survey.Snapshots[i].MemoryBytes, err = b.Memory(ctx, img, storage.Snapshot{Name: s.Name})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return survey, err
		}
	}
	return survey, nil
}

func (b *Backend) surveyRaw(ctx context.Context, img storage.Image) (survey storage.Survey, err error) {
	path, usage, err := b.file(ctx, img, storage.Snapshot{})
	if err != nil {
		return survey, err
	}
	dir := filepath.Dir(path)
	survey = storage.Survey{Usage: usage, NextSnapshot: usage.Used, SharesBlocks: hasReflinks(ctx, dir)}
	entries, err := os.ReadDir(filepath.Join(dir, snapshotsDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return survey, err
	}
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), ".raw")
		info, err := e.Info()
		if !ok || name == "" || errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return survey, err
		}
		if _, usage, err := b.file(ctx, img, storage.Snapshot{Name: name}); err == nil {
			survey.Snapshots = append(survey.Snapshots, storage.StoredSnapshot{Name: name, Usage: usage, Created: info.ModTime()})
		} else if !problem.Is(err, problem.NotFound) {
			return survey, err
		}
	}
	return survey, nil
}

// hasReflinks tries a reflink in a volume's directory, once for each pool.
func hasReflinks(ctx context.Context, dir string) bool {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return false
	}
	key := [2]any{st.Dev, filepath.Dir(dir)}
	if known, ok := reflinks.Load(key); ok {
		return known.(bool)
	}
	probe := filepath.Join(dir, "reflink.part")
	_, err := storage.Run(ctx, "cp", "--reflink=always", "--", filepath.Join(dir, labelFile), probe)
	_ = os.Remove(probe) // cp may not have created it
	if err == nil || storage.ExitCode(err) > 0 {
		reflinks.Store(key, err == nil)
	}
	return err == nil
}

// Relabel implements storage.Labeler.
func (b *Backend) Relabel(ctx context.Context, img storage.Image) error {
	dir, err := b.Dir(ctx, img)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, labelFile), []byte(img.Label+"\n"), 0o600)
}
