package volume

import (
	"os"
	"testing"

	"github.com/berthd/berth/agent/internal/core/subpath"
)

func TestSubpath(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounting needs root")
	}
	volume, outside := t.TempDir(), t.TempDir()
	os.Chmod(volume, 0o777)
	os.WriteFile(volume+"/file", []byte("text"), 0o644)
	os.Symlink(outside, volume+"/link")
	m := newManager(t, map[string]string{"data": volume})
	m.subpaths = subpath.Mounts(t.TempDir())
	mount := func(access, subpath string) (string, error) {
		task := mounting("a", "host", access)
		task.Spec.VolumeMounts[0].Subpath = subpath
		result, err := m.Setup(t.Context(), task)
		if err != nil {
			return "", err
		}
		return result.Mounts[0].Source, nil
	}
	defer func() {
		if err := m.Teardown(t.Context(), &mounting("a", "host", "").Alloc); err != nil {
			t.Error(err)
		}
		if left, _ := os.ReadDir(string(m.subpaths)); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
		if _, err := os.Stat(volume + "/moved/written"); err != nil {
			t.Errorf("the data did not survive: %v", err)
		}
	}()

	for _, subpath := range []string{"link", "link/new", "../x", "/etc", "file/x"} {
		if _, err := mount("shared", subpath); err == nil {
			t.Errorf("mounted subpath %q", subpath)
		}
	}
	if _, err := mount("read-only", "missing"); err == nil {
		t.Error("a read-only claim created a directory")
	}
	source, err := mount("read-only", "file")
	if text, _ := os.ReadFile(source); string(text) != "text" {
		t.Errorf("file: %q, %v", text, err)
	}
	mount("shared", "a/b")
	source, err = mount("shared", "a/b") // a restart
	if info, _ := os.Stat(source); err != nil || info.Mode().Perm() != 0o777 {
		t.Fatalf("new directory: %v, %v", info, err)
	}
	// Another task replaces the directory after the check.
	os.Rename(volume+"/a/b", volume+"/moved")
	os.Symlink(outside, volume+"/a/b")
	os.WriteFile(source+"/written", nil, 0o644)
	if escaped, _ := os.ReadDir(outside); len(escaped) > 0 {
		t.Errorf("wrote outside the volume: %v", escaped)
	}
}
