package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/lease"
	sharedstorage "github.com/berthd/berth/drivers/storage"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// earlierRecord returns a record as feature level 4 wrote it.
func earlierRecord(more string) string {
	return `{"id":"a","namespace":"shop","job":"vm","group":"g","created":"2026-01-01T00:00:00Z","job_revision":7,` + more + `}`
}

const (
	attached  = `"disks":[{"task":"t","name":"root","image":"first"}],"attached":true`
	inBin     = `"reason":"stopped","expires":"2026-01-08T00:00:00Z"`
	onFast    = `"shared":[{"storage":"fast","place":"shop/vm/g.0/t","alloc":"a"}]`
	allocDisk = "allocs/a/shared/data/t-machine/root.qcow2"
	taskDisk  = "allocs/a/tasks/t/machine/root.qcow2"
	binDisk   = "recycle/a/data/t-machine/root.qcow2"
	ownRecord = "private/a/disks.json"
	binRecord = "recycle/a/disks.json"
)

// earlierData describes the data directory of an earlier release.
type earlierData struct {
	// alloc is the state of allocation "a": "running", "ended", or "" if the agent does not have it.
	alloc string
	files map[string]string
	// leases maps directories on the shared storage to the allocations that held them last.
	leases map[string]string
	want   []string
}

var earlierLayouts = map[string]earlierData{
	"running": {alloc: "running", files: map[string]string{ownRecord: earlierRecord(attached), allocDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"ended":   {alloc: "ended", files: map[string]string{ownRecord: earlierRecord(attached), allocDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"outdated copy": {
		alloc: "ended", files: map[string]string{ownRecord: earlierRecord(attached + `,"copied_to":"b"`), allocDisk: "x"}, want: []string{"a vm copied t-machine/root.qcow2=x"},
	},
	"first release, running": {alloc: "running", files: map[string]string{taskDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"first release, ended":   {alloc: "ended", files: map[string]string{taskDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"damaged record":         {alloc: "ended", files: map[string]string{ownRecord: `{"id":"a`, allocDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"bin entry":              {files: map[string]string{binRecord: earlierRecord(inBin), binDisk: "x"}, want: []string{"a vm expires provisional t-machine/root.qcow2=x"}},
	"orphan":                 {files: map[string]string{binRecord: earlierRecord(`"orphaned":true`), binDisk: "x"}, want: []string{"a vm t-machine/root.qcow2=x"}},
	"deleted entry": {
		files: map[string]string{binRecord: earlierRecord(`"discard":true`), binDisk: "x"}, want: []string{"a vm discarded provisional t-machine/root.qcow2=x"},
	},
	"single disk": {
		files: map[string]string{binRecord: earlierRecord(inBin + `,"single":{"task":"t","name":"root","image":"first"},"set":"s"`), "recycle/a/data/root.qcow2": "x"},
		want:  []string{"a vm disk=t/root/first/s expires provisional root.qcow2=x"},
	},
	"damaged entry":        {files: map[string]string{binRecord: `{"id":"a`, binDisk: "x"}, want: []string{"a  provisional t-machine/root.qcow2=x"}},
	"entry without record": {files: map[string]string{binDisk: "x"}, want: []string{"a  provisional t-machine/root.qcow2=x"}},
	"entry without data":   {files: map[string]string{binRecord: earlierRecord(inBin), "recycle/a/.berth-atomic-1.tmp": "{"}},
	"entry with the ID of an allocation": {
		alloc: "running", files: map[string]string{ownRecord: earlierRecord(attached), allocDisk: "x", binRecord: earlierRecord(inBin), binDisk: "y"},
		want: []string{"a vm expires provisional t-machine/root.qcow2=y", "new vm t-machine/root.qcow2=x"},
	},
	"staged restore": {
		alloc: "running", files: map[string]string{ownRecord: earlierRecord(attached + `,"restore_id":"b"`), allocDisk: "x", "allocs/a/data.restore/t-machine/root.qcow2": "y"},
		want: []string{"a vm t-machine/root.qcow2=x", "new vm expires released t-machine/root.qcow2=y"},
	},
	"staged disk": {
		alloc: "ended", files: map[string]string{
			ownRecord: earlierRecord(attached + `,"restore_id":"b","restore_disk":{"task":"t","name":"root"}`), allocDisk: "x", "allocs/a/data.restore/root.qcow2": "y",
		},
		want: []string{"a vm t-machine/root.qcow2=x", "new vm disk=t/root// expires released root.qcow2=y"},
	},
	"shared, running": {
		alloc: "running", files: map[string]string{ownRecord: earlierRecord(onFast + `,"attached":true`)}, leases: map[string]string{"t": "a"}, want: []string{"a vm t@fast:shop/vm/g.0/t"},
	},
	"shared, used since": {alloc: "ended", files: map[string]string{ownRecord: earlierRecord(onFast + `,"attached":true`)}, leases: map[string]string{"t": "ab"}},
	"shared entry": {
		files: map[string]string{binRecord: earlierRecord(inBin + "," + onFast)}, leases: map[string]string{"t": "a"}, want: []string{"a vm expires provisional t@fast:shop/vm/g.0/t"},
	},
	"shared entry, set aside": {
		files: map[string]string{binRecord: earlierRecord(inBin + "," + onFast)}, leases: map[string]string{"t": "b", "t@a": "a"},
		want: []string{"a vm expires provisional t@fast:shop/vm/g.0/t@a"},
	},
}

// create writes the data, and returns the disks by their content.
func (d earlierData) create(f *fixture) map[string]os.FileInfo {
	disks, root := map[string]os.FileInfo{}, f.t.TempDir()
	for path, text := range d.files {
		f.write(filepath.Join(f.cfg.Dir, path), text)
		disks[text], _ = os.Stat(filepath.Join(f.cfg.Dir, path))
	}
	f.cfg.Storage = map[string]string{"fast": root}
	f.write(filepath.Join(root, sharedstorage.MarkFile), `{"name": "fast"}`)
	for name, alloc := range d.leases {
		dir := filepath.Join(root, "shop/vm/g.0", name)
		f.must(os.MkdirAll(dir, 0o700))
		_, err := lease.Take(f.t.Context(), dir, lease.Holder{ID: alloc + "/t", Term: lease.DefaultTerm}, "", nil)
		f.must(errors.Join(err, lease.GiveBack(dir, alloc+"/t")))
	}
	if d.alloc != "" {
		o := f.assign("a", "", "first")
		if o.Started, o.Ended = true, d.alloc == "ended"; d.leases != nil {
			onStorage(o)
		}
	}
	return disks
}

// describe summarizes a reported volume, whose disks must be the original files.
func (f *fixture) describe(n *berthv1.FoundInstanceVolume, disks map[string]os.FileInfo) string {
	i, d, id := n.GetInstance(), n.GetInstance().GetDisk(), n.GetId()
	dir := f.volumes.Path(image(id))
	if id != "a" {
		id = "new"
	}
	fields := []string{id, i.GetJob()}
	for label, applies := range map[string]bool{
		"expires": n.GetExpireTime() != nil, "provisional": n.GetProvisional(), "released": i.GetReleased(), "discarded": i.GetDiscarded(), "copied": i.GetCopiedTo() != "",
		"lent": f.volumes.Borrower(image(n.GetId())) != "", fmt.Sprintf("disk=%s/%s/%s/%s", d.GetTask(), d.GetName(), d.GetImage(), d.GetSet()): d != nil,
	} {
		if applies {
			fields = append(fields, label)
		}
	}
	slices.Sort(fields[2:])
	for _, s := range i.GetShared() {
		fields = append(fields, s.GetTask()+"@"+s.GetStorage()+":"+s.GetPath())
	}
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, _ error) error {
		if text, _ := os.ReadFile(filepath.Join(dir, path)); filepath.Ext(path) == ".qcow2" {
			if info, _ := os.Stat(filepath.Join(dir, path)); !os.SameFile(info, disks[string(text)]) {
				path = "copy of " + path
			}
			fields = append(fields, path+"="+string(text))
		}
		return nil
	})
	return strings.Join(fields, " ")
}

// crashes reports whether run has reached its nth failpoint, at which it was stopped.
func crashes(n int, run func()) (crashed bool) {
	defer func() {
		if storage.Failpoint = func() {}; crashed {
			_ = recover()
		}
	}()
	storage.Failpoint = func() {
		if n--; n == 0 {
			crashed = true
			panic("crash")
		}
	}
	run()
	return false
}

func TestEarlierDataBecomesVolumes(t *testing.T) {
	for name, d := range earlierLayouts {
		t.Run(name, func(t *testing.T) {
			for step, crashed := 1, true; crashed; step++ {
				f := newFixture(t)
				disks := d.create(f)
				upgrade := func() {
					f.Manager = New(f.cfg)
					f.list()
					for _, path := range []string{allocDisk, taskDisk} {
						if d.files[path] != "" && !f.owners["a"].Ended && !exists(filepath.Join(f.cfg.Dir, path)) {
							t.Errorf("step %d: the disk of a running VM has moved", step)
						}
					}
					if d.alloc == "running" {
						f.end(f.owners["a"])
					}
				}
				crashed = crashes(step, upgrade)
				upgrade()
				f.must(os.RemoveAll(f.allocDir("a")))
				var got []string
				for _, n := range f.list() {
					got = append(got, f.describe(n, disks))
				}
				if slices.Sort(got); !slices.Equal(got, d.want) || exists(f.binDir("")) || len(f.volumes.Noted()) != len(got) {
					t.Fatalf("step %d: got %q with the notes %v, want %q", step, got, f.volumes.Noted(), d.want)
				}
			}
		})
	}
}

// Until the servers are upgraded, the agent can be downgraded.
func TestAdoptionWaitsForTheServers(t *testing.T) {
	f, d := newFixture(t), earlierLayouts["entry with the ID of an allocation"]
	d.create(f)
	f.refusal = errors.New("unimplemented")
	if f.must(f.start(f.owners["a"], "")); f.reportAll(t.Context()) == nil || len(f.volumes.Noted()) > 0 {
		t.Errorf("the volumes are %v", f.volumes.Noted())
	}
	for path, want := range d.files {
		if got, _ := os.ReadFile(filepath.Join(f.cfg.Dir, path)); string(got) != want {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
}
