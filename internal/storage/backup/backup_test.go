package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, location, password string) *Repository {
	t.Helper()
	if _, err := exec.LookPath("restic"); err != nil {
		t.Skip("needs restic")
	}
	r, err := Open(&berthv1.BackupTarget{Location: location}, map[string]string{"password": password, "access_key": "a", "secret_key": "b"}, "default", t.TempDir())
	must(t, err)
	return r
}

func volume(id string, keep uint32) *berthv1.Volume {
	return &berthv1.Volume{Name: "data", Spec: &berthv1.VolumeSpec{Backup: &berthv1.BackupPolicy{Keep: keep}}, State: &berthv1.VolumeState{Id: id}}
}

func random(seed byte, n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func disk(data []byte) Content {
	return Content{SizeMiB: uint64(len(data) >> 20), Disk: func(_ context.Context, emit func(int64, []byte) error) error {
		return emit(0, data)
	}}
}

// A filesystem is restored with only the location and the password.
func TestFilesystem(t *testing.T) {
	t.Parallel()
	location, from, to := t.TempDir(), t.TempDir(), t.TempDir()
	must(t, errors.Join(os.Mkdir(from+"/sub", 0o700), os.WriteFile(from+"/sub/a", []byte("plain text"), 0o640), os.Symlink("sub/a", from+"/link"), os.Chmod(from, 0o751)))
	b, err := open(t, location, "p").SaveVolume(t.Context(), volume("1", 0), Content{Dir: from, SizeMiB: 16})
	must(t, err)
	found, err := open(t, location, "p").Find(t.Context(), "data", b.GetId())
	must(t, err)
	must(t, found.RestoreDir(t.Context(), to))
	text, err := os.ReadFile(to + "/link")
	info, _ := os.Stat(to)
	if string(text) != "plain text" || info.Mode().Perm() != 0o751 || found.GetSizeMib() != 16 || found.GetContent() != "filesystem" {
		t.Errorf("restored %q (%v) in a root with mode %v from %v", text, err, info.Mode(), found.VolumeBackup)
	}
}

// A full target refuses backups with the cause, and still serves restores.
func TestFullTarget(t *testing.T) {
	t.Parallel()
	location, from, to := t.TempDir(), t.TempDir(), t.TempDir()
	if err := syscall.Mount("tmpfs", location, "tmpfs", 0, "size=2m"); err != nil {
		t.Skip("needs root to mount a tmpfs:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(location, syscall.MNT_DETACH) })
	must(t, os.WriteFile(from+"/a", []byte("kept"), 0o600))
	r, content := open(t, location, "p"), Content{Dir: from, SizeMiB: 16}
	b, err := r.SaveVolume(t.Context(), volume("1", 0), content)
	must(t, err)
	if err := os.WriteFile(location+"/filler", make([]byte, 2<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("filling the target: %v", err)
	}
	if _, err = r.SaveVolume(t.Context(), volume("1", 0), content); err == nil || !strings.Contains(err.Error(), "no space left") || strings.Contains(err.Error(), ".go:") {
		t.Errorf("the backup's error is %v, want the cause without a stack trace", err)
	}
	found, err := r.Find(t.Context(), "data", b.GetId())
	must(t, err)
	must(t, found.Verify(t.Context()))
	must(t, found.RestoreDir(t.Context(), to))
	if text, err := os.ReadFile(to + "/a"); string(text) != "kept" {
		t.Errorf("restored %q, %v", text, err)
	}
}

// Several nodes that start their first backups together share one repository with one key.
func TestConcurrentCreation(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	must(t, os.Mkdir(location+"/default", 0o700))
	results := make(chan error)
	for range 2 {
		r := open(t, location, "p")
		go func() { results <- r.Create(t.Context()) }()
	}
	must(t, errors.Join(<-results, <-results))
	keys, _ := os.ReadDir(location + "/default/keys")
	if entries, _ := os.ReadDir(location); len(keys) != 1 || len(entries) != 1 {
		t.Errorf("the target has the keys %v and the entries %v, want one of each", keys, entries)
	}
}

func TestBadTargets(t *testing.T) {
	t.Parallel()
	for location, field := range map[string]string{"relative": "location", "sftp:host:/x": "location", "s3:http://127.0.0.1:1/b": "credentials"} {
		if _, err := Open(&berthv1.BackupTarget{Location: location}, map[string]string{"password": "p"}, "default", ""); err == nil || problem.From(err).Field != field {
			t.Errorf("%s: got %v, want an error in %s", location, err, field)
		}
	}
	missing := filepath.Join(t.TempDir(), "unmounted")
	_, err := open(t, missing, "p").SaveVolume(t.Context(), volume("1", 0), disk(random(0, 1<<20)))
	if _, statErr := os.Stat(missing); !problem.Is(err, problem.Unavailable) || statErr == nil {
		t.Errorf("a missing directory: %v, %v", err, statErr)
	}
}

// Retention keeps the newest backups of a volume, and all of its namesake. A failed read stores nothing.
func TestDisksOnS3(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	server := httptest.NewServer(gofakes3.New(s3mem.New()).Server())
	defer server.Close()
	location := "s3:" + server.URL + "/bucket/prefix"
	r, ctx := open(t, location, "p"), t.Context()
	if all, err := r.VolumeBackups(ctx, "data"); err != nil || len(all) > 0 {
		t.Fatalf("before the first backup: %v, %v", all, err)
	}
	var ids []string
	for i, id := range []string{"namesake", "1", "1", "1", "1"} {
		b, err := r.SaveVolume(ctx, volume(id, 2), disk(random(byte(i), 2<<20)))
		must(t, err)
		ids = append(ids, b.GetId())
	}
	failure := errors.New("the pool failed")
	_, err := r.SaveVolume(ctx, volume("1", 2), Content{SizeMiB: 2, Disk: func(_ context.Context, emit func(int64, []byte) error) error {
		_ = emit(0, random(9, 1<<20))
		return failure
	}})
	if !errors.Is(err, failure) {
		t.Errorf("a failed read: %v", err)
	}
	all, err := r.VolumeBackups(ctx, "data")
	must(t, err)
	var kept []string
	for _, b := range all {
		kept = append(kept, b.GetId())
	}
	if want := []string{ids[0], ids[3], ids[4]}; fmt.Sprint(kept) != fmt.Sprint(want) {
		t.Errorf("kept %v, want %v", kept, want)
	}
	if !bytes.Equal(restoreDisk(t, r, ids[4]), random(4, 2<<20)) {
		t.Error("the newest backup differs")
	}
	if _, err := open(t, location, "wrong").VolumeBackups(ctx, "data"); !problem.Is(err, problem.Denied) {
		t.Errorf("a wrong password: %v", err)
	}
}

// The lock of a killed restic does not block retention, and Verify finds damaged data.
func TestStaleLockAndDamage(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	location, dir := t.TempDir(), t.TempDir()
	r, ctx := open(t, location, "p"), t.Context()
	_, err := r.SaveVolume(ctx, volume("1", 1), Content{Dir: dir, SizeMiB: 16})
	must(t, err)
	empty, err := r.Find(ctx, "data", "")
	must(t, err)
	must(t, empty.RestoreDir(ctx, dir))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("an empty filesystem was restored with %v", left)
	}
	_, err = r.SaveVolume(ctx, volume("1", 1), Content{Disk: func(ctx context.Context, _ func(int64, []byte) error) error {
		for locks := []string(nil); len(locks) == 0 && ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			locks, _ = filepath.Glob(location + "/default/locks/" + strings.Repeat("?", 64))
		}
		return io.ErrUnexpectedEOF
	}})
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatal(err)
	}
	must(t, os.WriteFile(dir+"/a", random(1, 1<<20), 0o600))
	_, err = r.SaveVolume(ctx, volume("1", 1), Content{Dir: dir, SizeMiB: 16})
	must(t, err)
	if all, err := r.VolumeBackups(ctx, "data"); err != nil || len(all) != 1 {
		t.Errorf("after retention: %v, %v", all, err)
	}
	found, err := r.Find(ctx, "data", "")
	must(t, err)
	must(t, found.Verify(ctx))
	damagePacks(t, location+"/default")
	if err := found.Verify(ctx); err == nil || repositoriesAt(t, location) != "default! default.2" {
		t.Errorf("verifying a damaged backup: %v, and the repositories are %s", err, repositoriesAt(t, location))
	}
}

func treeBytes(dir string) (total int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, _ error) error {
		if info, err := d.Info(); err == nil && !d.IsDir() {
			total += info.Size()
		}
		return nil
	})
	return total
}

// BenchmarkIncremental changes 1% of 400 MiB of random data, and reports how much the repository
// grows. The changes are whole files, or extents at evenly spread offsets of a disk. The case
// "new-chain" makes the second backup a full one.
func BenchmarkIncremental(b *testing.B) {
	const size = 400 << 20
	measure := func(b *testing.B, c Content, change func()) {
		for b.Loop() {
			location := b.TempDir()
			r := open(b, location, "p")
			_, err := r.SaveVolume(b.Context(), volume("1", 0), c)
			must(b, err)
			before := treeBytes(location)
			if change(); strings.HasSuffix(b.Name(), "new-chain") {
				EvictCache(r.cacheDir, "1")
			}
			_, err = r.SaveVolume(b.Context(), volume("1", 0), c)
			must(b, err)
			b.ReportMetric(100*float64(treeBytes(location)-before)/size, "uploaded-%")
		}
	}
	b.Run("files", func(b *testing.B) {
		const files = 1600
		dir, data := b.TempDir(), random(0, size)
		write := func(data []byte, step int) {
			for i := 0; i < files; i, data = i+step, data[size/files:] {
				must(b, os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), data[:size/files], 0o600))
			}
		}
		write(data, 1)
		measure(b, Content{Dir: dir, SizeMiB: size >> 20}, func() { write(random(1, size/100), 100) })
	})
	for _, c := range []struct {
		extent int
		suffix string
	}{{1 << 20, ""}, {64 << 10, ""}, {8 << 10, ""}, {64 << 10, "-new-chain"}} {
		b.Run(fmt.Sprintf("disk-%dKiB-extents%s", c.extent>>10, c.suffix), func(b *testing.B) {
			data, extent := random(0, size), c.extent
			measure(b, disk(data), func() {
				for i, at := 1, extent*50; at < size; i, at = i+1, at+extent*100 {
					copy(data[at:], random(byte(i), extent))
				}
			})
		})
	}
}
