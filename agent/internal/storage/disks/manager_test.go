package disks

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const day = 24 * time.Hour

type fixture struct {
	*Manager
	t      *testing.T
	owners map[string]*Owner
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, owners: map[string]*Owner{}}
	f.Manager = New(Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler), Owner: func(id string) *Owner { return f.owners[id] }})
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) assign(id, previous, image string) *Owner {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(image)}}
	f.owners[id] = &Owner{
		Alloc: &berthv1.Alloc{Id: id, Job: "vm", Group: "g", PreviousAlloc: previous},
		Job:   &berthv1.Job{Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}},
	}
	f.must(os.MkdirAll(filepath.Dir(f.dataDir(id)), 0o700))
	return f.owners[id]
}

// released returns the ended allocation "old" of the first release, after the store's migration: its disk
// and identity are in the task's directory, and it has no record.
func (f *fixture) released() *Owner {
	o := f.assign("old", "", "first")
	o.Started, o.Ended = true, time.Now()
	dir := filepath.Join(f.allocDir("old"), "tasks/t/machine")
	f.must(errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "root.qcow2"), []byte("marker"), 0o600)))
	f.must(writeJSON(dir, "origin.json", map[string]string{"id": "old/t"}))
	return o
}

func (f *fixture) start(o *Owner, crashAt string) error {
	_, err := f.Setup(f.t.Context(), &hook.Task{
		Alloc: hook.Alloc{ID: o.id(), Assigned: o.Alloc, Job: o.Job, Group: o.Job.GetGroups()[0]}, Event: func(string, string) {},
		Fault: func(point string) error {
			if point == crashAt {
				return errors.New("crash")
			}
			return nil
		},
	})
	return err
}

func content(data, file string) string {
	b, _ := os.ReadFile(filepath.Join(data, "t-machine", file))
	return strings.TrimSpace(string(b))
}

func TestDisksOfTheFirstReleaseAreInherited(t *testing.T) {
	f := newFixture(t)
	if !f.Holds(f.released()) {
		t.Error("the old directory is not protected")
	}
	f.must(f.start(f.assign("new", "old", "first"), ""))
	if disk, id := content(f.dataDir("new"), "root.qcow2"), content(f.dataDir("new"), "origin.json"); disk != "marker" || id != `{"id":"old/t"}` {
		t.Errorf("disk %q, identity %s", disk, id)
	}
}

func TestMistypedImageCanBeReverted(t *testing.T) {
	for _, point := range []string{"disk taken", "disk replaced"} {
		f := newFixture(t)
		f.released()
		typo := f.assign("typo", "old", "mistyped")
		if f.start(typo, point) == nil {
			t.Fatalf("no crash at %s", point)
		}
		f.must(f.start(typo, ""))
		if bin := f.retained(nil); len(bin) != 1 || bin[0].GetDisk() != "root" || content(f.dataDir("typo"), "root.qcow2") != "" {
			t.Errorf("%s: the disk was not recycled: %v", point, bin)
		}
		typo.Ended = time.Now()
		f.must(f.start(f.assign("fixed", "typo", "first"), ""))
		if got, bin := content(f.dataDir("fixed"), "root.qcow2"), f.retained(nil); got != "marker" || len(bin) != 0 {
			t.Errorf("%s: disk %q, bin %v", point, got, bin)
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
	for _, d := range f.binEntriesWithData("") {
		reasons[d.GetDisk()] = d.GetReason()
	}
	if len(reasons) != 2 || reasons["root"] != reasonRestored {
		t.Errorf("bin = %v, want the directory and the replaced disk", reasons)
	}
}

func TestRetention(t *testing.T) {
	const forever = 1000 * day
	for name, tc := range map[string]struct {
		before, after func(*fixture, *Owner)
		unknown       bool
		kept          time.Duration
	}{
		"default":          {kept: 7 * day},
		"stopped long ago": {kept: day, before: func(*fixture, *Owner) { time.Sleep(30 * day) }},
		"explicit": {kept: time.Hour, before: func(_ *fixture, o *Owner) {
			o.Job.Groups[0].Stateful = &berthv1.Stateful{Recycle: durationpb.New(time.Hour)}
		}},
		"deleted early":  {before: func(f *fixture, _ *Owner) { f.must(f.discard("old")) }},
		"deleted":        {unknown: true, after: func(f *fixture, _ *Owner) { f.must(f.discard("old")) }},
		"unknown":        {kept: forever, unknown: true},
		"store lost":     {kept: forever, unknown: true, before: func(_ *fixture, o *Owner) { *o = Owner{Alloc: &berthv1.Alloc{Id: "old"}} }},
		"assigned again": {kept: forever, after: func(f *fixture, o *Owner) { f.owners["old"] = o }},
		"damaged record": {kept: forever, after: func(f *fixture, _ *Owner) { f.must(os.Truncate(filepath.Join(f.binDir("old"), recordFile), 9)) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				o := f.released()
				if tc.before != nil {
					tc.before(f, o)
				}
				f.must(errors.Join(f.Release(o, !tc.unknown), f.Release(o, false))) // repeated after a crash
				if clear(f.owners); tc.after != nil {
					tc.after(f, o)
				}
				began := time.Now()
				for _, age := range []time.Duration{0, time.Hour - 1, time.Hour, day - 1, day, 7*day - 1, 7 * day, forever - 1} {
					time.Sleep(age - time.Since(began))
					f.must(f.purge())
					kept, listed := content(f.binData("old"), "root.qcow2") == "marker", len(f.retained(nil)) == 1
					if kept != (age < tc.kept) || listed != kept {
						t.Errorf("after %s: kept %t, listed %t", age, kept, listed)
					}
				}
			})
		})
	}
}

func TestPurgeRemovesAnEmptyEntryAfterAnInterruptedWrite(t *testing.T) {
	f := newFixture(t)
	dir := f.binDir("taken")
	f.must((&record{ID: "taken"}).write(dir))
	f.must(os.WriteFile(filepath.Join(dir, ".berth-atomic-1.tmp"), []byte("{"), 0o600))
	f.must(f.purge())
	if exists(dir) {
		t.Error("the entry's directory was not removed")
	}
}

func TestSuccessorNamespaceHasItsOwnSharedDirectory(t *testing.T) {
	f := newFixture(t)
	config, err := structpb.NewStruct(map[string]any{"disks": []any{map[string]any{"name": "root", "storage": "nfs"}}})
	f.must(err)
	for id, want := range map[string]string{"": "shop/vm/g.0/t", "id": "shop@id/vm/g.0/t"} {
		o, r := f.assign("a", "", ""), &record{}
		o.Alloc.Namespace, o.Job.NamespaceId, o.Job.Groups[0].Tasks[0].Config = "shop", id, config
		if r.describe(o); len(r.Shared) != 1 || r.Shared[0].Place != want {
			t.Errorf("got %v, want %s", r.Shared, want)
		}
	}
}
