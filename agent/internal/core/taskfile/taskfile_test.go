package taskfile

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/berthd/berth/problem"
)

func TestWritePrivate(t *testing.T) {
	dir := t.TempDir()
	for range 2 { // again after a restart
		if err := Write(dir, "local/in/payload", []byte("hello"), Private, "1234:99"); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(dir, "local/in/payload")
	if b, err := os.ReadFile(path); err != nil || string(b) != "hello" {
		t.Errorf("%q, %v", b, err)
	}
	st, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if sys := st.Sys().(*syscall.Stat_t); os.Geteuid() == 0 && (sys.Uid != 1234 || sys.Gid != 99 || st.Mode().Perm() != 0o600) {
		t.Errorf("owner %d:%d, mode %v", sys.Uid, sys.Gid, st.Mode())
	}
	if err := Write(dir, "plain", nil, Private, "www-data"); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(dir + "/plain"); err != nil || st.Mode().Perm() != 0o644 || st.Size() != 0 {
		t.Errorf("%v, %v", st, err)
	}
}

func TestWriteStaysInside(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	for _, name := range []string{"", ".", "..", "../x", "/etc/payload", "a/../../x"} {
		if err := Write(dir, name, nil, Private, ""); !problem.Is(err, problem.Invalid) {
			t.Errorf("%q: %v", name, err)
		}
	}
	// An earlier task has left symbolic links there.
	if err := os.Symlink(outside, dir+"/local"); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside+"/file", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	if err := Write(dir, "local/payload", []byte("x"), Private, ""); err == nil {
		t.Error("a link out of the directory was followed")
	}
	if err := Write(dir, "link", []byte("x"), Private, ""); err != nil {
		t.Error(err) // the link itself is replaced
	}
	if entries, _ := os.ReadDir(outside); len(entries) != 0 {
		t.Errorf("written outside: %v", entries)
	}
}

func TestRead(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(filepath.Join(dir, "fifo"), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := Read(dir, "file", 5); err != nil || string(b) != "hello" {
		t.Errorf("Read at the limit = %q, %v", b, err)
	}
	for name, want := range map[string]string{"file": "file exceeds the limit of 4 bytes", "fifo": "fifo is not a regular file"} {
		if _, err := Read(dir, name, 4); err == nil || err.Error() != want {
			t.Errorf("Read(%q) = %v, want %s", name, err, want)
		}
	}
}
