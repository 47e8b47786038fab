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

// setUp returns a VM of a namespace with a backup target in a directory. restic is simulated.
func setUp(t *testing.T, target string, namespace *berthv1.BackupScope) *fixture {
	bin, err := filepath.Abs("../../../../e2e/virtual/testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	access := &berthv1.BackupAccess{Target: &berthv1.BackupTarget{Location: target}, Credentials: map[string]string{"password": "p"}, Scope: namespace}
	f := &fixture{T: t, k: (&Keeper{Temp: t.TempDir()}).At(access), d: mock.New(mock.NewHost())}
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

func TestBackups(t *testing.T) {
	f := setUp(t, t.TempDir(), nil)
	var made []string
	for range 3 {
		f.write()
		made = append(made, f.make(&berthv1.BackupAllocRequest{}).GetId())
	}
	for i, id := range made {
		if got := f.content(id); got != strings.Repeat("reset\n", i+1) {
			t.Errorf("backup %d has %q", i, got)
		}
	}
	if b, err := f.k.Verify(t.Context(), "", testVM, "", quiet); err != nil || b.GetId() != made[2] {
		t.Errorf("Verify = %v, %v", b, err)
	}
	if b := f.make(&berthv1.BackupAllocRequest{Keep: 2}); !slices.Equal(b.GetRemoved(), made[:2]) || !slices.Equal(f.ids(), []string{made[2], b.GetId()}) {
		t.Errorf("keep = 2 has removed %q, and left %q", b.GetRemoved(), f.ids())
	}
	if entries, _ := os.ReadDir(f.k.Temp); len(entries) > 0 {
		t.Errorf("left behind: %v", entries)
	}
}

func TestDestinationsAreNotWritten(t *testing.T) {
	f, destination := setUp(t, t.TempDir(), nil), t.TempDir()
	k := &Keeper{Places: []string{destination}, Temp: t.TempDir()}
	for _, place := range []string{"", destination} {
		_, err := k.Make(t.Context(), &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{Place: place}, Machine: testVM}, f.d, f.task, quiet)
		if entries, _ := os.ReadDir(destination); !problem.Is(err, problem.Unsupported) || len(entries) > 0 {
			t.Errorf("a backup to %q returned %v, and wrote %v", place, err, entries)
		}
	}
}

// failingDriver is a driver whose copies fail when their file is half written.
type failingDriver struct{ *mock.Driver }

func (f failingDriver) Copy(_ context.Context, _ string, req *drivers.CopyRequest, _ func(done, total uint64)) (*drivers.Copy, error) {
	return nil, errors.Join(errors.New("QEMU was killed"), os.WriteFile(filepath.Join(req.Dir, "disk.img"), []byte("half"), 0o600))
}

func TestInterruptedBackup(t *testing.T) {
	f := setUp(t, t.TempDir(), nil)
	order := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{}, Machine: testVM}
	if _, err := f.k.Make(t.Context(), order, failingDriver{f.d}, f.task, quiet); err == nil {
		t.Fatal("got no error")
	}
	if entries, _ := os.ReadDir(f.k.Temp); len(entries) > 0 || len(f.ids()) > 0 {
		t.Errorf("left behind: %v, %q", entries, f.ids())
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
