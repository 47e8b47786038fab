package disks

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers/lease"
	"github.com/berthd/berth/drivers/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSharedDisksBelongToTheirJob(t *testing.T) {
	f, root := newFixture(t), t.TempDir()
	f.cfg.Storage = map[string]string{"fast": root}
	f.must(os.WriteFile(filepath.Join(root, storage.MarkFile), []byte(`{"name": "fast"}`), 0o600))
	dir := filepath.Join(root, storage.Place("", "vm", "g", 0, "t"))
	// run starts an allocation, whose VM checks its disk and appends the allocation's ID.
	run := func(id, previous string, job uint64, want string) *Owner {
		t.Helper()
		o := f.assign(id, previous, "image")
		g := o.Job.GetGroups()[0]
		o.Job.CreateRevision, g.Tasks[0].Config.Fields["storage"] = job, structpb.NewStringValue("fast")
		g.Stateful = &berthv1.Stateful{StickyDisk: true}
		f.must(f.start(o, ""))
		_, err := lease.Take(t.Context(), dir, lease.Holder{ID: id + "/t", Term: lease.DefaultTerm}, "", nil)
		f.must(err)
		disk, _ := os.ReadFile(filepath.Join(dir, "root.qcow2"))
		if string(disk) != want {
			t.Fatalf("allocation %s reads %q, want %q", id, disk, want)
		}
		f.must(os.WriteFile(filepath.Join(dir, "root.qcow2"), append(disk, id...), 0o600))
		f.must(lease.GiveBack(dir, id+"/t"))
		o.Started, o.Ended = true, time.Now()
		return o
	}
	collect := func(o *Owner) {
		f.must(f.Release(o, true))
		delete(f.owners, o.id())
	}
	run("a", "", 1, "")
	f.must(os.Remove(filepath.Join(dir, ownerFile))) // as a release leaves it
	collect(run("b", "", 1, "a"))

	c := run("c", "", 2, "")
	if f.must(f.purge()); f.entry("b") == nil {
		t.Fatal("the purged job's disks have left the recycle bin")
	}
	restore := func(id string) error {
		return f.Serve(t.Context(), "", &berthv1.RecycleOrder{AllocId: "c", Restore: &berthv1.RetainedDisk{Id: id}})
	}
	if restore("unknown") == nil {
		t.Error("restored disks that do not exist")
	}
	f.must(restore("b"))
	run("d", "c", 2, "ab")
	run("e", "d", 2, "abd")

	collect(c)
	if f.must(f.purge()); f.entry("b") != nil || !exists(aside(dir, "c")) {
		t.Error("the recycle bin must hold only the replaced disks")
	}
	f.must(f.discard("c"))
	if f.must(f.purge()); exists(aside(dir, "c")) || !exists(dir) {
		t.Error("deleting the entry must delete only the replaced disks")
	}
}

func TestOrphansOfAnotherNamespaceAreNotInherited(t *testing.T) {
	f := newFixture(t)
	successor := f.released()
	successor.Job.NamespaceId = "successor"
	f.must(f.Release(successor, false))
	delete(f.owners, "old")
	if bin := f.retained(nil); len(bin) != 1 || bin[0].GetNamespaceId() != "successor" {
		t.Fatalf("reported %v", bin)
	}
	f.must(f.start(f.assign("restored", "", "first"), ""))
	if disk := content(f.dataDir("restored"), "root.qcow2"); disk != "" {
		t.Errorf("inherited %q", disk)
	}
}
