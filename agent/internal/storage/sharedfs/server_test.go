package sharedfs

import (
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestServerOf(t *testing.T) {
	for options, want := range map[string]string{
		"rw,vers=4.2,proto=tcp,clientaddr=192.0.2.2,local_lock=none,addr=192.0.2.1": "192.0.2.1",
		"rw,vers=3,mountaddr=192.0.2.9,addr=2001:db8::1":                            "2001:db8::1",
		"rw,errors=remount-ro": "",
	} {
		if got := serverOf(&mountinfo.Info{VFSOptions: options}); got != want {
			t.Errorf("%s: got %q, want %q", options, got, want)
		}
	}
	for source, want := range map[string]string{"h1:/gv": "h1:/gv", "/dev/sdb": ""} {
		if got := serverOf(&mountinfo.Info{Source: source}); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
