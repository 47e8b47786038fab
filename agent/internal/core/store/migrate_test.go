package store

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/berthd/berth/internal/storage/persist"
)

// released unpacks the data directory that the agent of a feature level wrote, and returns it with its VM's disk directory.
func released(t *testing.T, level int) (dataDir, diskDir string) {
	t.Helper()
	dir := t.TempDir()
	fixtures, _ := filepath.Glob(fmt.Sprintf("../../../../e2e/testdata/stored/%d-*.tar.gz", level))
	if len(fixtures) != 1 {
		t.Fatalf("fixtures of level %d: %v", level, fixtures)
	}
	if out, err := exec.CommandContext(t.Context(), "tar", "--no-same-owner", "-xzf", fixtures[0], "-C", dir, "n1/agent", "n1/allocs").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	disks, _ := filepath.Glob(dir + "/n1/allocs/*/*/*/*machine/root.qcow2")
	if len(disks) != 1 {
		t.Fatalf("disks of level %d: %v", level, disks)
	}
	return filepath.Join(dir, "n1"), filepath.Dir(disks[0])
}

func allocOf(diskDir string) string { return filepath.Base(filepath.Join(diskDir, "../../..")) }

func identityIn(diskDir string) string {
	data, _ := os.ReadFile(filepath.Join(diskDir, persist.IdentityFile))
	return string(data)
}

func TestDataOfEveryReleaseIsMigrated(t *testing.T) {
	for level := 1; level <= 4; level++ {
		dataDir, diskDir := released(t, level)
		dir, want := filepath.Join(dataDir, "agent"), identityIn(diskDir)
		if level == 1 {
			want = `{"id":"` + allocOf(diskDir) + `/guest"}`
		}
		s := open(t, dir)
		content, err := s.Load()
		if err != nil || s.Lost() != "" || content.Tasks[TaskKey{allocOf(diskDir), "guest"}] == nil {
			t.Fatalf("level %d: %v, lost %q", level, err, s.Lost())
		}
		if got := identityIn(diskDir); got == "" || got != want {
			t.Errorf("level %d: the identity is %q, want %q", level, got, want)
		}
		if err := os.Remove(filepath.Join(diskDir, persist.IdentityFile)); err != nil {
			t.Fatal(err)
		}
		if s = reopen(t, s, dir); identityIn(diskDir) != "" {
			t.Errorf("level %d: the migration ran twice", level)
		}
		s.Close()
	}
}

func TestInterruptedMigrationIsRepeated(t *testing.T) {
	dataDir, diskDir := released(t, 1)
	all := migrations
	migrations = append(all[:len(all):len(all)], func(*bbolt.Tx, string) error { return os.ErrDeadlineExceeded })
	_, err := openChecked(filepath.Join(dataDir, "agent", fileName), dataDir)
	if migrations = all; err == nil {
		t.Fatal("a failed migration was ignored")
	}
	// As after a crash just before the rename.
	want := identityIn(diskDir)
	if err := os.Rename(filepath.Join(diskDir, persist.IdentityFile), filepath.Join(diskDir, "../../../identity.new")); err != nil {
		t.Fatal(err)
	}
	s := open(t, filepath.Join(dataDir, "agent"))
	defer s.Close()
	if got := identityIn(diskDir); got != want || s.Lost() != "" {
		t.Errorf("the identity is %q, want %q; lost %q", got, want, s.Lost())
	}
}

func TestMigrationStaysInTheAllocation(t *testing.T) {
	dataDir, diskDir := released(t, 1)
	outside := filepath.Join(t.TempDir(), "disks")
	if err := os.Rename(diskDir, outside); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, diskDir); err != nil {
		t.Fatal(err)
	}
	defer open(t, filepath.Join(dataDir, "agent")).Close()
	if got := identityIn(outside); got != "" {
		t.Errorf("the migration followed a link, and wrote %q", got)
	}
}

func TestMissingBucketAfterMigrationIsDamage(t *testing.T) {
	dir := t.TempDir()
	s := reopen(t, open(t, dir), dir)
	if err := s.db.Update(func(tx *bbolt.Tx) error { return root(tx).DeleteBucket(bucketHealth) }); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, s, dir)
	defer s.Close()
	if s.Lost() == "" {
		t.Error("the damage was not detected")
	}
}
