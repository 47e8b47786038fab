package manager

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/stack"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// recipe describes how to build a volume.
type recipe struct {
	// allocate creates the image. Default: the backend's Create.
	allocate func() (handle map[string]string, err error)
	// cloned is set if allocate also provides the content.
	cloned bool
	// fill, unless nil, writes the content.
	fill func(*attachment) error
	// exists, unless nil, decides the result if the volume is already complete.
	exists func() error
}

// build creates a volume atomically. It never changes a complete volume. The caller holds its lock.
func (m *Manager) build(ctx context.Context, v *volume, r recipe) (*berthv1.VolumeResult, error) {
	if v.bytes() <= 0 && !v.isDirectory() {
		return nil, problem.New(problem.Invalid, "size", "the volume has no size")
	}
	if r.allocate == nil {
		r.allocate = func() (map[string]string, error) { return v.backend.Create(ctx, v.image) }
	}
	exists, existed := r.exists, false
	r.exists = func() error {
		if existed = true; exists == nil {
			return nil
		}
		return exists()
	}
	build := m.buildInPlace
	if _, ok := v.backend.(storage.Stager); ok {
		build = m.buildStaged
	}
	if err := build(ctx, v, r); err != nil {
		return nil, err
	}
	// An older agent may have built a volume that existed.
	return &berthv1.VolumeResult{SizeMib: uint64(v.bytes() >> 20), Handle: v.handle(ctx), Exact: !existed}, nil
}

// handle returns the VolumeState.handle of a complete volume.
func (v *volume) handle(ctx context.Context) map[string]string {
	if limiter, ok := v.backend.(storage.Limiter); ok && limiter.EnforcesSize(ctx, v.image) {
		return map[string]string{storagekind.QuotaHandle: "true"}
	}
	return v.image.Handle
}

func (m *Manager) buildStaged(ctx context.Context, v *volume, r recipe) error {
	if _, err := v.backend.Stat(ctx, v.image); err == nil {
		return r.exists()
	} else if !problem.Is(err, problem.NotFound) {
		return err
	}
	err := m.needDetached(ctx, v)
	if err != nil {
		return err
	}
	v.image.Stage = strings.ToLower(rand.Text()[:8])
	defer func() { v.image.Stage = "" }()
	if v.image.Handle, err = r.allocate(); err == nil && r.fill != nil {
		err = m.withAttachment(ctx, v, v.key, storage.Use{}, r.fill)
	}
	if err == nil {
		err = v.backend.(storage.Stager).Commit(ctx, v.image)
	}
	if err != nil {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = v.backend.Destroy(limited, v.image) // otherwise the next attempt deletes it
	}
	return err
}

// buildInPlace builds a volume on a device that may hold foreign data. A file on this node records
// that the device had no signature, so that a retry may overwrite what the first attempt wrote.
func (m *Manager) buildInPlace(ctx context.Context, v *volume, r recipe) (err error) {
	progress := m.progressOf(v)
	state := progress.read()
	if v.image.Handle, err = r.allocate(); err != nil {
		return err
	}
	if state == buildDone {
		return r.exists()
	}
	if r.cloned && r.fill == nil {
		return nil
	} else if r.cloned {
		return m.withAttachment(ctx, v, v.key, storage.Use{Exclusive: true}, r.fill)
	}
	err = m.withAttachment(ctx, v, v.key, storage.Use{Exclusive: true}, func(a *attachment) error {
		if v.isShared() {
			return a.fillDirectory(progress, r.fill)
		}
		raw := a.rawStack()
		path, err := raw.Open(ctx)
		if err != nil {
			return err
		}
		if state == buildStarted {
			_, err = storage.Run(ctx, "dd", "if=/dev/zero", "of="+path, "bs=1M", "count="+strconv.FormatInt(min(v.image.Bytes>>20, 4), 10), "conv=notrunc,nocreat,fsync")
		} else if err = needBlank(ctx, path); err == nil {
			err = progress.write(buildStarted)
		}
		if err = errors.Join(err, raw.Close(ctx, false)); err != nil || r.fill == nil {
			return err
		}
		return r.fill(a)
	})
	if err != nil {
		return err
	}
	return progress.write(buildDone)
}

// fillDirectory is the part of buildInPlace for a shared volume. A retry writes over the files of the first attempt.
func (a *attachment) fillDirectory(progress progressFile, fill func(*attachment) error) error {
	if progress.read() != buildStarted {
		entries, err := os.ReadDir(a.Device.Path)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lost+found" && e.Name() != ".snapshot" }) {
			return problem.New(problem.Conflict, "", "the new volume already holds files").WithRemedy("check that the pool gives each volume a directory of its own")
		}
		if err := progress.write(buildStarted); err != nil {
			return err
		}
	}
	return fill(a)
}

func needBlank(ctx context.Context, path string) error {
	found, err := stack.Signature(ctx, path)
	if found != "" {
		return problem.New(problem.Conflict, "", "%s already holds data (%s)", path, found).WithRemedy("if the data is not needed, erase it with wipefs -a")
	}
	return err
}

// progressFile is the path of the file that buildInPlace keeps.
type progressFile string

const buildStarted, buildDone = "started", "done"

func (m *Manager) progressOf(v *volume) progressFile {
	return progressFile(filepath.Join(m.cfg.DataDir, "pools", ".built", v.key))
}

func (p progressFile) read() string {
	state, _ := os.ReadFile(string(p)) // missing before the first attempt
	return string(state)
}

func (p progressFile) write(state string) error {
	if err := atomicfile.MkdirAll(filepath.Dir(string(p)), 0o711); err != nil {
		return err
	}
	return atomicfile.Write(string(p), []byte(state), 0o600, atomicfile.SyncDir)
}

func (p progressFile) clear() error {
	if err := os.Remove(string(p)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
