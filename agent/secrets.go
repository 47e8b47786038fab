package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// secretsRoots returns the candidates for the directory that holds NODE/secrets, best first.
func secretsRoots() []string {
	shm := "/dev/shm/berth-" + strconv.Itoa(os.Geteuid())
	if os.Geteuid() == 0 {
		return []string{"/run/berth", shm}
	}
	return []string{shm}
}

// secretsDir returns a memory-backed directory for the tasks' secrets, or "" if the host has none.
func (a *Agent) secretsDir() string {
	if a.cfg.SecretsDir != "" {
		return a.cfg.SecretsDir
	}
	var errs []error
	for _, root := range secretsRoots() {
		dir, err := makeSecretsDir(root, a.store.NodeID())
		if err == nil {
			return dir
		}
		errs = append(errs, err)
	}
	a.log.Warn("tasks' secrets directories are on disk; mount a tmpfs at /run or /dev/shm", "error", errors.Join(errs...))
	return ""
}

func makeSecretsRoot(root string) error {
	var fsStat unix.Statfs_t
	if unix.Statfs(filepath.Dir(root), &fsStat) != nil || fsStat.Type != unix.TMPFS_MAGIC {
		return fmt.Errorf("%s is not a tmpfs", filepath.Dir(root))
	}
	if err := os.Mkdir(root, 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	// Verify the owner and mode, because any user can create entries in /dev/shm.
	var st unix.Stat_t
	if unix.Lstat(root, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR || int(st.Uid) != os.Geteuid() || st.Mode&0o022 != 0 {
		return fmt.Errorf("%s is not a directory that only this user can modify", root)
	}
	return nil
}

func makeSecretsDir(root, nodeID string) (string, error) {
	if err := makeSecretsRoot(root); err != nil {
		return "", err
	}
	dir := filepath.Join(root, nodeID, "secrets")
	return dir, os.MkdirAll(dir, 0o700)
}

// removeSecretsDir deletes the node's default secrets directory if it is empty. The root remains,
// so that no other user can take its name.
func (a *Agent) removeSecretsDir() {
	if a.cfg.SecretsDir != "" {
		return
	}
	for _, root := range secretsRoots() {
		if dir := filepath.Join(root, a.store.NodeID()); unix.Rmdir(filepath.Join(dir, "secrets")) == nil {
			_ = unix.Rmdir(dir)
		}
	}
}
