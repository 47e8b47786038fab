package access

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// newVM serves a mock VM whose disk holds its console output.
func newVM(t *testing.T, message string) *Server {
	s, o := newServer(t)
	d := mock.New(mock.NewHost())
	task := &drivers.Task{ID: "a1/web", Name: "web", Dirs: drivers.Dirs{Logs: t.TempDir(), State: t.TempDir()}}
	if _, err := d.Start(t.Context(), task); err != nil {
		t.Fatal(err)
	}
	if err := d.Attach(t.Context(), task.ID, drivers.CapConsole, readWriter{strings.NewReader(message), io.Discard}); err != nil {
		t.Fatal(err)
	}
	o.driver = d
	return s
}

// files reassembles the files of a copy.
func files(t *testing.T, frames []*berthv1.StreamFrame) map[string]string {
	t.Helper()
	all, at, size := map[string]*bytes.Buffer{}, map[string]uint64{}, map[string]uint64{}
	for _, f := range frames {
		c := f.GetCopy().GetChunk()
		if c == nil {
			continue
		}
		if all[c.GetDisk()] == nil {
			all[c.GetDisk()], size[c.GetDisk()] = &bytes.Buffer{}, c.GetSize()
		}
		var err error
		if at[c.GetDisk()], err = c.AppendTo(all[c.GetDisk()], at[c.GetDisk()]); err != nil {
			t.Fatal(err)
		}
	}
	got := map[string]string{}
	for disk, b := range all {
		got[disk] = b.String()
		if uint64(b.Len()) != size[disk] {
			t.Errorf("file %q has %d bytes, want %d", disk, b.Len(), size[disk])
		}
	}
	return got
}

func TestExport(t *testing.T) {
	message := "begin" + strings.Repeat("\x00", 2*chunkSize) + "middle" + strings.Repeat("\x00", chunkSize)
	s := newVM(t, message[:60<<10])
	export := func(format string) *berthv1.StreamOrder {
		return &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Export{Export: &berthv1.ExportAllocRequest{AllocId: "a1", Format: format}}}
	}
	frames, last := serve(t, s, export("raw"))
	if got := files(t, frames)["disk"]; got != message[:60<<10] || !last.GetDone() {
		t.Errorf("the export has %d bytes (%v)", len(got), last)
	}
	frames, last = serve(t, s, export("ova"))
	archive := tar.NewReader(strings.NewReader(files(t, frames)[""]))
	h, err := archive.Next()
	if err != nil || h.Name != "disk.img" || !last.GetDone() {
		t.Fatalf("the archive begins with %v, %v (%v)", h, err, last)
	}
	if b, err := io.ReadAll(archive); err != nil || string(b) != message[:60<<10] {
		t.Errorf("the member has %d bytes, %v", len(b), err)
	}
	if _, err := archive.Next(); !errors.Is(err, io.EOF) {
		t.Errorf("the archive ends with %v", err)
	}
	if _, last := serve(t, s, export("tape")); last.GetProblem().GetKind() != "invalid" {
		t.Errorf("an unknown format: %v", last)
	}
	if left, _ := os.ReadDir(s.disks.Backups.Temp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestBackupOrders(t *testing.T) {
	const machine = "default/web.web[0]/web"
	bin, err := filepath.Abs("../../../../e2e/virtual/testdata/bin") // a fast stand-in for restic
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	s := newVM(t, "hello")
	s.disks.Backups = s.disks.Backups.At(&berthv1.BackupAccess{Target: &berthv1.BackupTarget{Location: t.TempDir()}, Credentials: map[string]string{"password": "p"}})
	result := &berthv1.BackupOrder{Request: &berthv1.BackupAllocRequest{AllocId: "a1"}, Machine: machine, Job: &berthv1.Job{Name: "web"}}
	frames, last := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Backup{Backup: result}})
	if !last.GetDone() || frames[len(frames)-1].GetCopy().GetBackup().GetId() == "" {
		t.Fatalf("the backup: %v %v", frames, last)
	}
	ref := &berthv1.BackupRef{Machine: machine}
	frames, _ = serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ListBackups{ListBackups: ref}})
	if len(frames) != 1 || len(frames[0].GetBackups().GetBackups()) != 1 {
		t.Errorf("the list: %v", frames)
	}
	if _, last := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_VerifyBackup{VerifyBackup: ref}}); !last.GetDone() {
		t.Errorf("verifying: %v", last)
	}
	capture := &berthv1.CaptureOrder{From: &berthv1.CaptureOrder_Backup{Backup: ref}}
	frames, last = serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Capture{Capture: capture}})
	if got := files(t, frames)["disk"]; got != "hello" || !last.GetDone() {
		t.Errorf("the backup's disk is %q (%v)", got, last)
	}
	back := &berthv1.RestoreAllocRequest{AllocId: "a1", Machine: machine}
	if _, last := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Restore{Restore: back}}); !last.GetDone() {
		t.Errorf("restoring: %v", last)
	}
	if _, last := serve(t, s, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Restore{Restore: &berthv1.RestoreAllocRequest{AllocId: "a1", Machine: machine, Id: "x"}}}); last.GetProblem().GetKind() != "not_found" {
		t.Errorf("restoring a missing backup: %v", last)
	}
}
