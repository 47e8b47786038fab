package sharedfs

import (
	"slices"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCephMonitorsAreResolved(t *testing.T) {
	if !netnstest.Enter(t) {
		return
	}
	for source, want := range map[string]string{
		"a.example:3300,192.0.2.2,[2001:db8::2],[2001:db8::3]:6789:/a:/b": "192.0.2.1:3300,192.0.2.2,[2001:db8::2],[2001:db8::3]:6789:/a:/b",
		"gone.invalid,a.example:/": "192.0.2.1:/",
		"gone.invalid:/":           "",
	} {
		b, err := New(storage.Pool{Spec: &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Type: "cephfs", Source: source}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, got, _, err := b.mountArguments(t.Context()); got != want || problem.Is(err, problem.Unavailable) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", source, got, err, want)
		}
	}
}

func TestSharedVolumesAreMountedWithLocks(t *testing.T) {
	for without, spec := range map[string]*berthv1.FilesystemPool{
		"nolock": {Type: "nfs", Source: "192.0.2.1:/x", Options: []string{"vers=3"}},
		"nobrl":  {Type: "cifs", Source: "//192.0.2.1/x"},
	} {
		for _, directories := range []bool{false, true} {
			b, err := New(storage.Pool{Spec: &berthv1.StoragePool{Filesystem: spec}, Directories: directories})
			noError(t, err)
			if _, _, options, err := b.mountArguments(t.Context()); err != nil || slices.Contains(options, without) == directories {
				t.Errorf("%s, directories %t: got %q, %v", spec.GetType(), directories, options, err)
			}
		}
	}
}
