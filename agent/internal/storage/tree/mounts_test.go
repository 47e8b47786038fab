package tree

import (
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func parseMount(t *testing.T, device, root, filesystem string) *mountinfo.Info {
	t.Helper()
	all, err := mountinfo.GetMountsFromReader(strings.NewReader("1 0 "+device+" "+root+" /m rw - "+filesystem+"\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	return all[0]
}

func TestOnlyTheVolumesOwnMountsMatch(t *testing.T) {
	local := func(device, root string) *mountinfo.Info { return parseMount(t, device, root, "xfs /dev/sda rw") }
	nfs := func(path string) *mountinfo.Info { return parseMount(t, "0:50", "/", "nfs4 nas:"+path+" rw") }
	for _, c := range []struct {
		name          string
		mount, volume *mountinfo.Info
		want          bool
	}{
		{"the volume", local("8:0", "/p/a/files"), local("8:0", "/p/a/files"), true},
		{"a subpath", local("8:0", "/p/a/files/x"), local("8:0", "/p/a/files"), true},
		{"the pool", local("8:0", "/p"), local("8:0", "/p/a/files"), false},
		{"a longer name", local("8:0", "/p/a/files2"), local("8:0", "/p/a/files"), false},
		{"another device", local("8:1", "/p/a/files"), local("8:0", "/p/a/files"), false},
		{"a subpath on NFS", nfs("/p/a/files/x"), nfs("/p/a/files"), true},
		{"the pool on NFS", nfs("/p"), nfs("/p/a/files"), false},
		{"another volume on NFS", nfs("/p/b/files"), nfs("/p/a/files"), false},
	} {
		if got := shows(c.mount, c.volume); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}

func TestLocalLocksAreRefused(t *testing.T) {
	for filesystem, want := range map[string]bool{
		"nfs4 nas:/p rw,vers=4.1,local_lock=none":    true,
		"nfs nas:/p rw,vers=3,local_lock=none":       true,
		"nfs nas:/p rw,vers=3,nolock,local_lock=all": false,
		"nfs4 nas:/p rw,vers=4.1,local_lock=flock":   false,
		"cifs //nas/p rw,vers=3.1.1":                 true,
		"cifs //nas/p rw,vers=3.1.1,nobrl":           false,
		"fuse.sshfs nas:/p rw,user_id=0":             false,
		"fuse.ceph-fuse ceph-fuse rw,allow_other":    true,
	} {
		if err := checkLocks(parseMount(t, "0:50", "/", filesystem)); (err == nil) != want {
			t.Errorf("%s: got %v", filesystem, err)
		}
	}
}
