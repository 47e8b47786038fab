package disks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDisksOfTheFirstReleaseAreInherited(t *testing.T) {
	f := newFixture(t)
	if !f.Holds(f.released()) {
		t.Error("the old directory is not protected")
	}
	f.list()
	f.must(f.start(f.assign("new", "old", "first"), ""))
	if disk, id := content(f.dataDir("new"), "root.qcow2"), content(f.dataDir("new"), "origin.json"); disk != "marker" || id != `{"id":"old/t"}` {
		t.Errorf("disk %q, identity %s", disk, id)
	}
}

func TestMistypedImageCanBeReverted(t *testing.T) {
	for _, point := range []string{"disk taken", "disk replaced"} {
		f := newFixture(t)
		f.released()
		f.list()
		typo := f.assign("typo", "old", "mistyped")
		if f.start(typo, point) == nil {
			t.Fatalf("no crash at %s", point)
		}
		f.must(f.start(typo, ""))
		bin := f.singles()
		if len(bin) != 1 || bin[0].GetInstance().GetDisk().GetName() != "root" || content(f.dataDir("typo"), "root.qcow2") != "" {
			t.Fatalf("%s: the disk was not recycled: %v", point, bin)
		}
		f.end(typo)
		f.must(f.start(f.assign("fixed", "typo", "first"), ""))
		if got, left := content(f.dataDir("fixed"), "root.qcow2"), f.singles(); got != "marker" || len(left) != 0 || !slices.Contains(f.emptied, bin[0].GetId()) {
			t.Errorf("%s: disk %q, bin %v, emptied %v", point, got, left, f.emptied)
		}
	}
}

func TestReleaseListsDisksReplacedSinceTheLastScan(t *testing.T) {
	f := newFixture(t)
	o := f.released()
	_, err := persist.Preserve(filepath.Join(f.allocDir("old"), "tasks/t/machine"), "root")
	f.must(err)
	f.must(f.Release(o, true))
	reasons := map[string]string{}
	for _, n := range f.list() {
		reasons[n.GetInstance().GetDisk().GetName()] = n.GetInstance().GetReason()
	}
	if len(reasons) != 2 || reasons["root"] != reasonRestored {
		t.Errorf("bin = %v, want the directory and the replaced disk", reasons)
	}
}

// The servers enforce the expiry in a note. Without one, they keep the data.
func TestReleaseNotesTheRetention(t *testing.T) {
	for name, c := range map[string]struct {
		edit                 func(*Owner)
		unknown, provisional bool
		kept                 time.Duration
	}{
		"default":    {kept: berthv1.DefaultDiskRetention},
		"explicit":   {kept: time.Hour, edit: func(o *Owner) { o.Job.Groups[0].Stateful = &berthv1.Stateful{Recycle: durationpb.New(time.Hour)} }},
		"unknown":    {unknown: true},
		"store lost": {unknown: true, edit: func(o *Owner) { *o = Owner{Alloc: &berthv1.Alloc{Id: "old"}} }},
		"canary":     {unknown: true, provisional: true, edit: func(o *Owner) { o.Alloc.Canary = true }},
		"migrated":   {unknown: true, edit: func(o *Owner) { o.Alloc.Incoming = true }},
		"migrating":  {unknown: true, provisional: true, edit: func(o *Owner) { o.Alloc.Incoming, o.Started = true, false }},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			o := f.released()
			if o.Job.NamespaceId = "id"; c.edit != nil {
				c.edit(o)
			}
			f.must(errors.Join(f.Release(o, !c.unknown), f.Release(o, false))) // repeated after a crash
			clear(f.owners)
			f.must(os.RemoveAll(f.allocDir("old")))
			all := f.list()
			if len(all) != 1 || content(f.volumes.Path(image("old")), "root.qcow2") != "marker" {
				t.Fatalf("%s: reported %v", name, all)
			}
			var kept time.Duration
			if at := all[0].GetExpireTime(); at != nil {
				kept = time.Until(at.AsTime())
			}
			if kept != c.kept || all[0].GetProvisional() != c.provisional || all[0].GetNamespaceId() != o.Job.GetNamespaceId() {
				t.Errorf("%s: reported %v", name, all[0])
			}
		})
	}
}

func TestDamagedNoteIsReported(t *testing.T) {
	f := newFixture(t)
	f.must(errors.Join(f.Release(f.released(), true), os.Truncate(f.volumes.NotePath(image("old")), 9)))
	if all := f.list(); len(all) != 1 || all[0].GetId() != "old" || all[0].GetExpireTime() != nil || !all[0].GetLocal() {
		t.Errorf("reported %v", all)
	}
}

func TestDamagedRecordKeepsItsVolume(t *testing.T) {
	f := newFixture(t)
	f.released()
	f.list()
	o := f.assign("new", "old", "first")
	f.must(f.start(o, ""))
	o.Started = true
	f.must(errors.Join(os.Truncate(filepath.Join(f.privateDir("new"), recordFile), 9), f.Track(o)))
	f.list()
	f.end(o)
	if all := f.list(); len(all) != 1 || content(f.volumes.Path(image("old")), "root.qcow2") != "marker" {
		t.Errorf("the instance's volume has lost its content: %v", all)
	}
}

func TestDuplicateGetsAnotherID(t *testing.T) {
	f := newFixture(t)
	f.released()
	f.list()
	f.duplicates = []string{"old"}
	if err := f.reportAll(t.Context()); !errors.Is(err, errUnrecorded) {
		t.Errorf("got %v, want another report", err)
	}
	if all := f.list(); len(all) != 1 || all[0].GetId() == "old" || content(f.volumes.Path(image(all[0].GetId())), "root.qcow2") != "marker" {
		t.Errorf("reported %v", all)
	}
}

func TestSharedDirectoryOfAnAllocation(t *testing.T) {
	for _, c := range []struct {
		namespaceID string
		started     bool // by an earlier release
		want        string
	}{{"", true, "shop/vm/g.0/t"}, {"id", true, "shop@id/vm/g.0/t"}, {"id", false, "assigned"}} {
		f := newFixture(t)
		f.current.Instance = &berthv1.InstanceVolume{Shared: []*berthv1.SharedDirectory{{Storage: "fast", Task: "t", Path: "assigned"}}}
		o := f.assign("a", "", "first")
		onStorage(o)
		o.Job.NamespaceId, o.Started = c.namespaceID, c.started
		for range 2 { // a restart needs no server
			if f.must(f.start(o, "")); f.home != c.want || exists(f.dataDir("a")) {
				t.Errorf("got %q, want %q", f.home, c.want)
			}
			o.Started, f.refusal = true, errors.New("no server")
		}
	}
}
