package sharedfs

import (
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestFilesystemsForQcow2(t *testing.T) {
	for mount, want := range map[string]bool{
		"nfs4 rw,vers=4.1,local_lock=none":  true,
		"nfs4 rw,vers=4.2,local_lock=posix": false,
		"nfs rw,vers=3,local_lock=none":     false, // its server accepts the writes of a client that has lost its lock
		"ceph rw,name=berth":                true,
		"fuse.ceph-fuse rw":                 false,
		"cifs rw,vers=3.1.1":                false,
		"gfs2 rw":                           false,
		"xfs rw":                            true,
	} {
		kind, options, _ := strings.Cut(mount, " ")
		if got := hasFencingLocks(&mountinfo.Info{FSType: kind, VFSOptions: options}); got != want {
			t.Errorf("%s: got %t", mount, got)
		}
	}
}
