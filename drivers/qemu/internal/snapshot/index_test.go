package snapshot

import (
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
)

func TestEntryOwnsOnlyItsOwnTags(t *testing.T) {
	taken := &Entry{Snapshot: drivers.Snapshot{At: time.Unix(100, 5e8)}, Disks: []string{"root"}}
	restored := &Entry{Snapshot: taken.Snapshot, Restored: time.Unix(300, 0)}
	for name, c := range map[string]struct {
		entry   *Entry
		disk    string
		created int64
		want    bool
	}{
		"in the same second":         {taken, "root", 100, true},
		"of a disk that it omits":    {taken, "data", 100, false},
		"of an earlier namesake":     {taken, "root", 99, false},
		"created by the restore":     {restored, "root", 301, true},
		"of a disk that it replaced": {restored, "root", 200, false},
	} {
		if got := c.entry.Owns(c.disk, c.created); got != c.want {
			t.Errorf("a tag %s: Owns = %t", name, got)
		}
	}
}
