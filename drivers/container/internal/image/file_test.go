package image

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers/container/internal/squashfs"
	"github.com/berthd/berth/internal/lib/fsuser"
	"github.com/berthd/berth/problem"
)

func TestFileIsReadAsItsUser(t *testing.T) {
	if _, err := exec.LookPath(squashfs.Program); err != nil {
		t.Skip("needs " + squashfs.Program)
	}
	f, dir := newFixture(t, t.TempDir()), t.TempDir()
	check(t, os.Chmod(filepath.Dir(dir), 0o755))
	shell := func(script string) {
		cmd := exec.Command("sh", "-ec", `pack() { echo "V=$1" >etc/environment; tar c etc | tar2sqfs -qf "$2"; }; `+script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	shell(`umask 022; chmod 755 .; mkdir etc home; pack 1 outside.sqsh; pack 1 home/team.sqsh; cd home; chown 0:4100 team.sqsh; chmod 640 team.sqsh
		ln -s team.sqsh link.sqsh; ln -s ../outside.sqsh escape.sqsh; mkfifo fifo.sqsh; head -c 120 team.sqsh >short.sqsh`)
	member, stranger := fsuser.User{UID: 4001, GID: 4001, Groups: []uint32{4100}}, fsuser.User{UID: 4002, GID: 4002}
	ensure := func(u fsuser.User, name string) (*Image, error) {
		return f.EnsureFile(t.Context(), File{Path: dir + "/home/" + name, User: u, Dirs: []string{dir + "/home"}}, nil)
	}
	img := must(ensure(member, "team.sqsh"))
	if again := must(ensure(member, "link.sqsh")); again.Digest != img.Digest || strings.Join(img.Config.Env, ",") != "V=1" {
		t.Errorf("got %+v, and then %+v", img, again)
	}
	before := f.objects()
	for name, want := range map[string]string{
		"team.sqsh": "permission denied", "escape.sqsh": "no such file", "../outside.sqsh": "no such file", "fifo.sqsh": "not a regular file", "short.sqsh": "sqfs2tar failed",
	} {
		if _, err := ensure(stranger, name); !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
	if leaked := f.objects() - before; leaked > 0 {
		t.Errorf("the failures leaked %d objects", leaked)
	}
	if _, err := f.EnsurePinned(t.Context(), img.Name, img.Digest, Never, nil, nil); err == nil {
		t.Error("the image is available by its name or digest")
	}
	shell("cp -p home/team.sqsh home/copy.sqsh; pack 2 home/team.sqsh")
	if got := must(ensure(member, "team.sqsh")).Config.Env; strings.Join(got, ",") != "V=2" {
		t.Errorf("after a change, got %v", got)
	}
	if copied := must(ensure(member, "copy.sqsh")); copied.Snapshot != img.Snapshot {
		t.Errorf("a copy has the snapshot %s, not %s", copied.Snapshot, img.Snapshot)
	}
}
