package disks

import (
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/storage/persist"
)

// The job goes from the image "first" to "second", and a restore then brings back a disk of the first.
func TestRestoredDiskDoesNotPassForAnotherImage(t *testing.T) {
	for _, from := range []string{"bin", "backup"} {
		for _, next := range []string{"first", "third"} {
			f := newFixture(t)
			last := f.released()
			f.list()
			run := func(image string) string {
				f.end(last)
				last = f.assign(last.id()+"+", last.id(), image)
				f.must(f.start(last, ""))
				f.list()
				return content(f.dataDir(last.id()), "root.qcow2")
			}
			run("second")
			dir := persist.DiskDir(f.dataDir(last.id()), "t")
			f.write(filepath.Join(dir, "root.qcow2"), "second")
			if from == "bin" {
				f.singles()[0].Instance.Disk.Restoring = true
			} else {
				_, err := persist.Detach(dir, "root")
				f.must(err)
				f.write(filepath.Join(dir, "root.qcow2"), "marker")
			}
			if got := run("second"); got != "marker" {
				t.Fatalf("the disk from the %s has %q", from, got)
			}
			want := map[string][2]string{"first": {"marker", ""}, "third": {"", "marker"}}[next] // the second is a plain revert
			if got := [2]string{run(next), run("second")}; got != want {
				t.Errorf("after a restore from the %s, the disks under the images %s and second have %q, want %q", from, next, got, want)
			}
		}
	}
}
