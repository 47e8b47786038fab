package subpath

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOpenAsAppliesTheUsersPermissions(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	root := t.TempDir()
	at := func(name string) string { return filepath.Join(root, name) }
	err := errors.Join(os.Chmod(filepath.Dir(root), 0o755), os.Chmod(root, 0o755), os.MkdirAll(at("closed/open"), 0o755), os.Chmod(at("closed"), 0o750),
		os.MkdirAll(at("team/open"), 0o755), os.Chmod(at("team"), 0o750), os.Chown(at("team"), 0, 4100),
		os.Symlink(t.TempDir(), at("link")), os.WriteFile(at("file"), nil, 0o644))
	if err != nil {
		t.Fatal(err)
	}
	user := &berthv1.UnixUser{Uid: 4001, Gid: 4001, Groups: []uint32{4100}}
	for subpath, allowed := range map[string]bool{".": true, "team/open": true, "closed/open": false, "link": false, "link/.": false, "file": false, "..": false, "none": false} {
		fd, _, err := openAs(user, root, subpath)
		if err == nil {
			unix.Close(fd)
		}
		if (err == nil) != allowed {
			t.Errorf("%s: got %v", subpath, err)
		}
		if _, err := os.Stat(at("closed/open")); err != nil {
			t.Errorf("after %s, the process has lost its rights: %v", subpath, err)
		}
	}
}
