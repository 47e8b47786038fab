package persist

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/internal/lib/atomicfile"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// HasVM reports whether one of a group's tasks is a VM.
func HasVM(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasVirtualCPUs)
}

// WritesFiles reports whether the job's owner can write to the allocation's directory through one of a group's tasks. An
// in-place update does not change the result.
func WritesFiles(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return !t.HasVirtualCPUs() || len(t.GetTemplates())+len(t.GetArtifacts()) > 0 || t.GetPayloadFile() != ""
	})
}

// GuardedName is the base name of GuardedDir.
const GuardedName = "vms"

// GuardedDir returns the directory that holds an allocation's DiskDirs if its tasks could change them in its persistent
// directory, ALLOC/shared/data. No task can reach it. The agent creates it before the first task starts.
func GuardedDir(data string) string { return filepath.Join(data, "..", "..", GuardedName) }

// IsGuarded reports whether the allocation with a persistent directory, which need not exist, has a GuardedDir.
func IsGuarded(data string) bool {
	_, err := os.Lstat(GuardedDir(data))
	return !errors.Is(err, fs.ErrNotExist)
}

// DiskRoot returns the parent of the DiskDirs of the allocation with a persistent directory.
func DiskRoot(data string) string {
	if IsGuarded(data) {
		return GuardedDir(data)
	}
	return data
}

// UntrustedMarker returns the file that marks a directory with the name of a DiskDir as written by tasks.
func UntrustedMarker(dir string) string { return filepath.Join(dir, ".berth-untrusted") }

// IsUntrusted reports whether a directory has an UntrustedMarker.
func IsUntrusted(dir string) bool {
	_, err := os.Lstat(UntrustedMarker(dir))
	return err == nil
}

// MarkUntrusted creates the UntrustedMarker of a directory that no running task can reach.
func MarkUntrusted(dir string) error { return Mark(UntrustedMarker(dir)) }

// MarkAllUntrusted calls MarkUntrusted for each directory in data that has the name of a DiskDir.
func MarkAllUntrusted(data string) error {
	entries, err := os.ReadDir(data)
	for _, e := range entries {
		if e.IsDir() && IsDiskDir(e.Name()) {
			err = errors.Join(err, MarkUntrusted(filepath.Join(data, e.Name())))
		}
	}
	return err
}

// Mark durably creates an empty file, unless the path exists. It does not follow a symbolic link at path.
func Mark(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return errors.Join(f.Close(), atomicfile.Sync(filepath.Dir(path)))
}
