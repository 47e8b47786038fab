package disks

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/testkit/powercut"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRestoredDisksOutliveTheirFirstAllocation(t *testing.T) {
	for _, task := range []string{"t", "former"} {
		f := newFixture(t)
		f.released()
		data := filepath.Join(f.cfg.Dir, "unpacked")
		f.write(filepath.Join(persist.DiskDir(data, task), "root.qcow2"), "restored")
		f.must(writeJSON(data, manifestFile, &manifest{Disks: []berthv1.PersistentDisk{{Task: task, Name: "root", Image: "another"}}}))
		id, err := f.Retain(&berthv1.RetainedDisk{Job: "vm", Group: "g"}, data)
		f.must(err)
		f.list()
		f.current = &berthv1.VolumeState{Id: id, Instance: &berthv1.InstanceVolume{RestoreId: "restore"}}
		first := f.assign("first", "old", "image")
		if f.start(first, "disk taken") == nil {
			t.Fatal("no crash")
		}
		f.must(f.start(first, ""))
		if got, old := content(f.dataDir("first"), "root.qcow2"), content(f.volumes.Path(image("old")), "root.qcow2"); got != "restored" || old != "marker" {
			t.Errorf("from task %s: the disk has %q, and the replaced one %q", task, got, old)
		}
		f.end(first)
		second := f.assign("second", "first", "image")
		f.must(f.start(second, ""))
		if got := content(f.dataDir("second"), "root.qcow2"); got != "restored" {
			t.Errorf("from task %s: the successor's disk has %q", task, got)
		}
		f.end(second)
		f.must(f.start(f.assign("third", "second", "new image"), ""))
		if bin := f.singles(); len(bin) != 1 || content(f.dataDir("third"), "root.qcow2") != "" {
			t.Errorf("from task %s: a new image did not replace the restored disk: %v", task, bin)
		}
	}
}

func TestLostDiskWaitsForAnOperator(t *testing.T) {
	f := newFixture(t)
	o := f.assign("a", "", "first")
	if err := f.start(o, ""); !problem.Is(err, problem.Unavailable) || exists(f.dataDir("a")) {
		t.Fatalf("starting without the volume's data: %v", err)
	}
	if err := f.StartEmpty("a"); !problem.Is(err, problem.NotFound) {
		t.Errorf("only the servers can replace a volume, but got %v", err)
	}
	f.must(f.volumes.Import(image("old"), t.TempDir()))
	f.must(f.start(o, ""))
	if err := f.StartEmpty("a"); !problem.Is(err, problem.Conflict) {
		t.Errorf("no disk is lost, but got %v", err)
	}
	dir := persist.DiskDir(f.dataDir("a"), "t")
	f.must(os.Mkdir(dir, 0o700))
	for range 2 { // the permission applies to one start
		f.must(persist.MarkCreated(dir, "root"))
		if f.start(o, "") == nil {
			t.Fatal("the allocation started without its disk")
		}
		f.must(f.StartEmpty("a"))
		f.must(f.start(o, ""))
	}
}

func TestRecordsSurviveAPowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	f := newFixtureIn(t, disk.Dir)
	o := f.released()
	disk.Sync()
	f.must(f.Release(o, true))
	clear(f.owners)
	disk.Cut()
	if all := f.list(); len(all) != 1 || all[0].GetInstance().GetJob() != "vm" || content(f.volumes.Path(image("old")), "root.qcow2") != "marker" {
		t.Errorf("the volumes are %v", all)
	}
	next := f.assign("new", "old", "first")
	disk.Sync()
	f.must(f.start(next, ""))
	disk.Cut()
	if f.volumes.Borrower(image("old")) != f.dataDir("new") || f.load(next).Volume != "old" {
		t.Errorf("the loan was lost: %v", f.load(next))
	}
	f.end(next)
	f.must(f.volumes.Destroy(t.Context(), image("old")))
	disk.Cut()
	if all := f.list(); len(all) != 0 {
		t.Errorf("a deleted volume is back: %v", all)
	}
}
