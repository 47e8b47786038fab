package volume

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// scratchParent holds an allocation's scratch directories. No task can have this name, and no task
// can write to the directory, so a task cannot replace a scratch directory with a symlink.
const scratchParent = ".scratch"

// scratchDir returns a scratch directory of an allocation, and creates it on first use.
func (m *Manager) scratchDir(allocDir, name string) (string, error) {
	if !berthv1.ValidVolumeName(name) {
		return "", problem.New(problem.Invalid, "volume_mount.scratch", "invalid scratch directory name %.80q", name)
	}
	m.scratchMu.Lock()
	defer m.scratchMu.Unlock()
	dir := filepath.Join(allocDir, scratchParent, name)
	if _, err := os.Lstat(dir); err == nil { // a task may have changed its mode
		return dir, nil
	}
	staged := filepath.Join(allocDir, scratchParent, ".creating")
	err := os.MkdirAll(staged, 0o700)
	if err == nil {
		err = os.Chmod(staged, 0o777) // a task may run as any user
	}
	if err == nil {
		err = os.Rename(staged, dir)
	}
	if err != nil {
		return "", hook.Transient(fmt.Errorf("creating scratch directory %q: %w", name, err))
	}
	return dir, nil
}
