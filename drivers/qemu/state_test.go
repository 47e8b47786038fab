package qemu

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

func TestFullDiskKeepsTheOldFile(t *testing.T) {
	dir := stateDir(t.TempDir())
	if err := syscall.Mount("tmpfs", string(dir), "tmpfs", 0, "size=256k"); err != nil {
		t.Skip("cannot mount a small disk: ", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(string(dir), syscall.MNT_DETACH) })
	for _, file := range []string{"state", "source"} {
		if err := dir.write(file, file); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(dir.path("filler"), make([]byte, 256<<10), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("filling the disk: got %v, want ENOSPC", err)
	}
	for name, replace := range map[string]func() error{
		"write": func() error { return dir.write("state", "new") },
		"copy":  func() error { return copyFile(dir.path("source"), dir.path("state")) },
	} {
		if replace() == nil {
			t.Errorf("%s succeeded on a full disk", name)
		}
		if info, err := os.Lstat(dir.path("state")); err != nil || !info.Mode().IsRegular() {
			t.Fatalf("the failed %s replaced the file (error: %v)", name, err)
		}
		var got string
		if _, err := dir.read("state", &got); err != nil || got != "state" {
			t.Errorf("after the failed %s, the file holds %q (error: %v), want the old content", name, got, err)
		}
	}
}
