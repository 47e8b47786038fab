package backup

import (
	"bytes"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestSparseFilesKeepTheirHolesAndMetadata(t *testing.T) {
	t.Parallel()
	const name, size = `/sub/a [b]*\"é`, 16 << 20
	from, to, old := t.TempDir(), t.TempDir(), time.Unix(1e9, 0)
	want := make([]byte, size)
	copy(want[5<<20+17:], random(1, 10_000))
	must(t, errors.Join(os.Mkdir(from+"/sub", 0o750), os.WriteFile(from+name, want, 0o640), os.Link(from+name, from+"/link"), os.WriteFile(from+"/plain", []byte("text"), 0o600)))
	must(t, errors.Join(os.Chtimes(from+name, old, old), os.Chtimes(from+"/sub", old, old)))
	hasAttrs := unix.Setxattr(from+name, "user.note", []byte("kept"), 0) == nil
	r := open(t, t.TempDir(), "p")
	b, err := r.SaveVolume(t.Context(), volume("1", 0), Content{Dir: from, SizeMiB: 1})
	must(t, err)
	found, err := r.Find(t.Context(), "data", b.GetId())
	must(t, err)
	must(t, found.RestoreDir(t.Context(), to))

	got, _ := os.ReadFile(to + name)
	plain, _ := os.ReadFile(to + "/plain")
	file, err := os.Stat(to + name)
	must(t, err)
	link, _ := os.Stat(to + "/link")
	dir, _ := os.Stat(to + "/sub")
	if used := file.Sys().(*syscall.Stat_t).Blocks * 512; used > 1<<20 || !bytes.Equal(got, want) || string(plain) != "text" || !os.SameFile(file, link) {
		t.Errorf("the file has %d bytes, of which %d are allocated; linked: %t; the other file has %q", len(got), used, os.SameFile(file, link), plain)
	}
	if file.Mode() != 0o640 || !file.ModTime().Equal(old) || dir.Mode().Perm() != 0o750 || !dir.ModTime().Equal(old) {
		t.Errorf("the file has %v and %v, and its directory %v and %v", file.Mode(), file.ModTime(), dir.Mode(), dir.ModTime())
	}
	value := make([]byte, 4)
	if _, err := unix.Getxattr(to+name, "user.note", value); hasAttrs && string(value) != "kept" {
		t.Errorf("the extended attribute is %q: %v", value, err)
	}
}
