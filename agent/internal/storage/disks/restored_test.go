package disks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/testkit/powercut"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// retain puts a persistent directory with one disk into the bin.
func (f *fixture) retain(task, disk string) *berthv1.RetainedDisk {
	data := filepath.Join(f.cfg.Dir, "unpacked")
	dir := persist.DiskDir(data, task)
	f.must(errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, disk+".qcow2"), []byte("restored"), 0o600)))
	d, err := f.Retain(&berthv1.RetainedDisk{Job: "vm", Group: "g"}, data)
	f.must(err)
	return d
}

func TestOnlyTheFirstAllocationTakesRestoredDisks(t *testing.T) {
	f := newFixture(t)
	f.released()
	restore := &berthv1.DiskRestore{DiskId: f.retain("t", "root").GetId(), Group: "g", ReplacedAllocs: []string{"old"}}
	first := f.assign("first", "old", "image")
	first.Job.Restore = restore
	if f.start(first, "disk taken") == nil {
		t.Fatal("no crash")
	}
	f.must(f.start(first, ""))
	if got, bin := content(f.dataDir("first"), "root.qcow2"), f.retained(nil); got != "restored" || len(bin) != 1 || bin[0].GetId() != "old" {
		t.Errorf("disk %q, bin %v", got, bin)
	}
	first.Started, first.Ended = true, time.Now()
	second := f.assign("second", "first", "image")
	second.Job.Restore = restore
	f.must(f.start(second, ""))
	if got := content(f.dataDir("second"), "root.qcow2"); got != "restored" {
		t.Errorf("the successor's disk has %q", got)
	}
}

func TestRestoreIntoARenamedTask(t *testing.T) {
	f := newFixture(t)
	o := f.released()
	if err := f.restore(t.Context(), o.id(), f.retain("t", "unrelated"), true); !problem.Is(err, problem.Conflict) {
		t.Errorf("restoring an entry without the instance's disks: %v", err)
	}
	f.must(f.restore(t.Context(), o.id(), f.retain("former", "root"), true))
	f.must(f.start(f.assign("new", "old", "first"), ""))
	if got := content(f.dataDir("new"), "root.qcow2"); got != "restored" {
		t.Errorf("the disk has %q", got)
	}
}

func TestLostDiskWaitsForAnOperator(t *testing.T) {
	f := newFixture(t)
	o := f.assign("a", "", "first")
	f.must(f.start(o, ""))
	dir := persist.DiskDir(f.dataDir("a"), "t")
	f.must(os.Mkdir(dir, 0o700))
	for range 2 { // the permission applies to one start
		f.must(persist.MarkCreated(dir, "root"))
		if f.start(o, "") == nil {
			t.Fatal("the allocation started without its disk")
		}
		f.must(f.Serve(t.Context(), "", &berthv1.RecycleOrder{AllocId: "a", StartEmpty: true}))
		f.must(f.start(o, ""))
	}
}

func TestRecordsSurviveAPowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	f := newFixture(t)
	f.cfg.Dir = disk.Dir
	o := f.released()
	disk.Sync()
	f.must(f.Release(o, true))
	clear(f.owners)
	disk.Cut()
	if bin := f.retained(nil); len(bin) != 1 || bin[0].GetJob() != "vm" || content(f.binData("old"), "root.qcow2") != "marker" {
		t.Errorf("the bin is %v", bin)
	}
	f.must(f.discard("old"))
	disk.Cut()
	if bin := f.retained(nil); len(bin) != 0 {
		t.Errorf("a deleted entry is back: %v", bin)
	}
}
