package sharedfs

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newTree returns a shared volume that has the file "data", and the volume's directory.
func newTree(t *testing.T) (Trees, storage.Image, string) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: mounts")
	}
	root, img := t.TempDir(), storage.Image{ID: "a", Stage: "1", Bytes: 1 << 20}
	b, err := NewTrees(storage.Pool{
		Name: "nas", Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Spec: &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: "mounted", Source: root}},
	})
	noError(t, err, os.WriteFile(root+"/berth-storage.json", []byte(`{"name": "nas"}`), 0o600))
	_, err = b.Create(t.Context(), img)
	dir := root + "/_pools/nas/a"
	noError(t, err, b.Commit(t.Context(), img), os.WriteFile(dir+"/live/files/data", nil, 0o600))
	img.Stage = ""
	return b, img, dir
}

func TestSnapshotNoticesARevert(t *testing.T) {
	b, img, dir := newTree(t)
	previous := storage.Failpoint
	defer func() { storage.Failpoint = previous }()
	storage.Failpoint = func() { // after the first program, which measures the source
		storage.Failpoint = previous
		noError(t, os.Rename(dir+"/live/files", dir+"/live/old"), os.Mkdir(dir+"/live/files", 0o700))
	}
	_, err := b.Snapshot(t.Context(), img, "s")
	if left, _ := os.ReadDir(dir + "/snapshots"); err == nil || !strings.Contains(err.Error(), "reverted") || len(left) > 0 {
		t.Errorf("got %v, and the snapshots %v", err, left)
	}
}

func TestSnapshotDiscardsAbandonedOnes(t *testing.T) {
	b, img, dir := newTree(t)
	for _, name := range []string{".part-gone", ".deleting-.part-older", ".part-+read", "kept"} {
		noError(t, os.MkdirAll(dir+"/snapshots/"+name+"/files", 0o700))
	}
	_, err := b.Snapshot(t.Context(), img, "new")
	entries, _ := os.ReadDir(dir + "/snapshots")
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if got := strings.Join(names, " "); err != nil || got != ".part-+read kept new" {
		t.Errorf("the snapshots are %q: %v", got, err)
	}
}

func TestAttachRepairsAnInterruptedRevert(t *testing.T) {
	b, img, dir := newTree(t)
	noError(t, os.Rename(dir+"/live/files", dir+"/live/old"))
	device, err := b.Attach(t.Context(), img, storage.Use{})
	noError(t, err)
	_, err = os.Stat(device.Path + "/data")
	noError(t, err)
}

func TestUnknownFilesystemIsAnError(t *testing.T) {
	loop := t.TempDir() + "/loop"
	noError(t, os.Symlink(loop, loop))
	if err := setQuota(loop, 1); err == nil {
		t.Error("the quota was skipped without an error")
	}
}
