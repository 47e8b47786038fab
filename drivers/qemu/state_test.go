package qemu

import (
	"os"
	"testing"
)

func TestFullDiskKeepsTheOldFile(t *testing.T) {
	dir := stateDir(t.TempDir())
	for _, file := range []string{"state", "source"} {
		if err := dir.write(file, file); err != nil {
			t.Fatal(err)
		}
	}
	for name, replace := range map[string]func() error{
		"write": func() error { return dir.write("state", "new") },
		"copy":  func() error { return copyFile(dir.path("source"), dir.path("state")) },
	} {
		if err := os.Symlink("/dev/full", dir.path("state"+partSuffix)); err != nil {
			t.Fatal(err)
		}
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
