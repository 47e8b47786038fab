package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const testVM = "default/db.vm[0]/db"

// fixture is a mock VM whose disk holds its console output.
type fixture struct {
	*testing.T
	k    *Keeper
	d    *mock.Driver
	task *drivers.Task
}

func setUp(t *testing.T, place string) *fixture {
	f := &fixture{T: t, k: &Keeper{Places: []string{place}, Temp: t.TempDir()}, d: mock.New(mock.NewHost())}
	dir := t.TempDir()
	f.task = &drivers.Task{ID: "a/db", Group: "vm", Name: "db", Config: &structpb.Struct{}, Dirs: drivers.Dirs{Logs: dir, State: dir}}
	if _, err := f.d.Start(t.Context(), f.task); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f *fixture) write() {
	f.Helper()
	if err := f.d.Control(f.Context(), f.task.ID, drivers.ActionReset); err != nil {
		f.Fatal(err)
	}
}

func quiet(string, uint64, uint64) {}

func (f *fixture) make(req *berthv1.BackupAllocRequest) *berthv1.Backup {
	f.Helper()
	b, err := f.k.Make(f.Context(), &berthv1.BackupOrder{Request: req, Machine: testVM, Job: &berthv1.Job{Name: "db"}}, f.d, f.task, quiet)
	if err != nil {
		f.Fatalf("Make: %v", err)
	}
	return b
}

// content returns the data that a backup restores.
func (f *fixture) content(id string) string {
	f.Helper()
	_, disks, done, err := f.k.Layers(f.Context(), "", testVM, id, quiet)
	defer done()
	if err != nil {
		f.Fatalf("Layers: %v", err)
	}
	to := filepath.Join(f.TempDir(), "disk")
	if err := f.d.JoinDisk(f.Context(), disks[0].Files, to); err != nil {
		f.Fatal(err)
	}
	b, err := os.ReadFile(to)
	if err != nil {
		f.Fatal(err)
	}
	return string(b)
}

func (f *fixture) ids() (ids []string) {
	f.Helper()
	all, err := f.k.List(f.Context(), "", testVM)
	if err != nil {
		f.Fatal(err)
	}
	for _, b := range all {
		ids = append(ids, b.GetId())
	}
	return ids
}

// Directories and HTTP servers behave the same.
func TestBackups(t *testing.T) {
	for name, place := range map[string]string{"directory": t.TempDir(), "web": serve(t, &webdav{})} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, place)
			var made []*berthv1.Backup
			for range 3 {
				f.write()
				made = append(made, f.make(&berthv1.BackupAllocRequest{}))
			}
			if made[0].GetParent() != "" || made[1].GetParent() != made[0].GetId() || made[2].GetParent() != made[1].GetId() {
				t.Fatalf("the chain: %v", made)
			}
			for i, b := range made {
				if got := f.content(b.GetId()); got != strings.Repeat("reset\n", i+1) {
					t.Errorf("backup %d has %q", i, got)
				}
			}
			if b, err := f.k.Verify(t.Context(), "", testVM, "", quiet); err != nil || b.GetId() != made[2].GetId() {
				t.Errorf("Verify = %v, %v", b, err)
			}
			// With keep = 2, a new chain starts, and the old one is deleted once both backups are
			// in the new one.
			var removed []string
			for range 3 {
				f.write()
				removed = append(removed, f.make(&berthv1.BackupAllocRequest{Keep: 2}).GetRemoved()...)
			}
			slices.Sort(removed)
			if !slices.Equal(removed[:3], []string{made[0].GetId(), made[1].GetId(), made[2].GetId()}) {
				t.Errorf("removed backups = %v", removed)
			}
			left := f.ids()
			if got := f.content(left[len(left)-1]); got != strings.Repeat("reset\n", 6) {
				t.Errorf("the newest has %q", got)
			}
			if full := f.make(&berthv1.BackupAllocRequest{Full: true}); full.GetParent() != "" {
				t.Errorf("a full backup has parent %s", full.GetParent())
			}
			if entries, _ := os.ReadDir(f.k.Temp); len(entries) > 0 {
				t.Errorf("left behind: %v", entries)
			}
		})
	}
}

// Damage is detected, and a damaged backup is never used as a parent.
func TestBrokenChain(t *testing.T) {
	f := setUp(t, t.TempDir())
	f.write()
	first, second := f.make(&berthv1.BackupAllocRequest{}), f.make(&berthv1.BackupAllocRequest{})
	disk := filepath.Join(f.k.Places[0], testVM, first.GetId(), first.GetDisks()[0].GetFile())
	if err := os.WriteFile(disk, []byte("RESET\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := f.k.Verify(t.Context(), "", testVM, second.GetId(), quiet); !problem.Is(err, problem.Conflict) {
		t.Errorf("Verify with a damaged parent: %v", err)
	}
	if err := os.Remove(disk); err != nil {
		t.Fatal(err)
	}
	all, err := f.k.List(t.Context(), "", "")
	if err != nil || len(all) != 2 || all[0].GetBroken() == "" || all[1].GetBroken() == "" {
		t.Errorf("List = %v, %v, want two that are broken", all, err)
	}
	if _, _, done, err := f.k.Layers(t.Context(), "", testVM, second.GetId(), quiet); !problem.Is(err, problem.Conflict) {
		t.Errorf("Layers of a broken backup: %v", err)
	} else {
		done()
	}
	if next := f.make(&berthv1.BackupAllocRequest{}); next.GetParent() != "" || !strings.Contains(next.GetReason(), "broken") {
		t.Errorf("next backup = %v, want a full one", next)
	}
}

// failingDriver is a driver whose copies fail when their file is half written.
type failingDriver struct{ *mock.Driver }

func (f failingDriver) Copy(_ context.Context, _ string, req *drivers.CopyRequest, _ func(done, total uint64)) (*drivers.Copy, error) {
	return nil, errors.Join(errors.New("QEMU was killed"), os.WriteFile(filepath.Join(req.Dir, "disk.img"), []byte("half"), 0o600))
}

func TestInterruptedBackup(t *testing.T) {
	f := setUp(t, t.TempDir())
	order := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{}, Machine: testVM}
	if _, err := f.k.Make(t.Context(), order, failingDriver{f.d}, f.task, quiet); err == nil {
		t.Fatal("got no error")
	}
	location := filepath.Join(f.k.Places[0], testVM)
	left := filepath.Join(location, partPrefix+"x")
	if err := os.Mkdir(left, 0o700); err != nil { // left by a crashed agent
		t.Fatal(err)
	}
	f.k.Tidy()
	entries, _ := os.ReadDir(location)
	if len(entries) != 1 || entries[0].Name() != ".lock" || len(f.ids()) > 0 {
		t.Errorf("left behind: %v", entries)
	}
}

func TestLocations(t *testing.T) {
	dir := t.TempDir()
	k := &Keeper{Places: []string{dir, "https://me:secret@backups.example/x/"}, Temp: t.TempDir()}
	for _, c := range []struct {
		place, machine string
		want           problem.Kind
	}{
		{"", testVM, ""},
		{dir + "/", testVM, ""},
		{"/etc", testVM, problem.Denied},
		{dir + "/..", testVM, problem.Denied},
		{"", "default/../../etc", problem.Invalid},
		{"", "../b/c", problem.Invalid},
		{"", "x", problem.Invalid},
	} {
		_, err := k.List(t.Context(), c.place, c.machine)
		if c.want == "" && err != nil || c.want != "" && !problem.Is(err, c.want) {
			t.Errorf("List(%q, %q): %v, want %q", c.place, c.machine, err, c.want)
		}
		if err != nil && strings.Contains(err.Error()+problem.From(err).Remedy, "secret") {
			t.Errorf("the error reveals the password: %v", err)
		}
	}
	if _, err := (&Keeper{}).List(t.Context(), "", testVM); !problem.Is(err, problem.Unsupported) {
		t.Errorf("without a location: %v", err)
	}
}
