package backup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The directory is used just as restic commits its snapshot.
func TestIdleBackupIsDiscardedAfterAUse(t *testing.T) {
	t.Parallel()
	location, from, errUsed := t.TempDir(), t.TempDir(), errors.New("used")
	must(t, os.WriteFile(from+"/a", []byte("text"), 0o600))
	r, content := open(t, location, "p"), Content{Dir: from, SizeMiB: 1, CheckIdle: func() error {
		if stored, _ := filepath.Glob(location + "/default/snapshots/*"); len(stored) > 1 {
			return errUsed
		}
		return nil
	}}
	first, err := r.SaveVolume(t.Context(), volume("1", 0), content)
	must(t, err)
	if _, err := r.SaveVolume(t.Context(), volume("1", 0), content); !errors.Is(err, errUsed) {
		t.Errorf("the second backup returned %v", err)
	}
	if found, err := r.Find(t.Context(), "data", ""); err != nil || found.GetId() != first.GetId() || !found.Idle() {
		t.Errorf("the newest backup is %v (%v), want the idle %s", found, err, first.GetId())
	}
}
