package backup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/testkit/powercut"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLayersOfExtras(t *testing.T) {
	state, detached := &berthv1.BackupDisk{File: "state", Kind: "state"}, &berthv1.BackupDisk{File: "old", Kind: "detached"}
	early, late := &berthv1.BackupDisk{File: "early", Kind: "snapshot"}, &berthv1.BackupDisk{File: "late", Kind: "snapshot"}
	chain := []*berthv1.Backup{
		{Extras: []*berthv1.BackupDisk{state, detached, early}},
		{Extras: []*berthv1.BackupDisk{state, detached, early, late}},
		{Extras: []*berthv1.BackupDisk{state, detached, early, late}},
	}
	for file, want := range map[*berthv1.BackupDisk]int{state: 1, detached: 3, early: 3, late: 2} {
		if got := partsOf(chain, file); len(got) != want || got[want-1] != chain[2] {
			t.Errorf("%s has %d layers, want the last %d", file.GetFile(), len(got), want)
		}
	}
}

func TestDamagedBackupIsNotRestored(t *testing.T) {
	f := setUp(t, t.TempDir())
	f.write()
	b := f.make(&berthv1.BackupAllocRequest{})
	disk := b.GetDisks()[0]
	if err := os.WriteFile(filepath.Join(f.k.Places[0], testVM, b.GetId(), disk.GetFile()), make([]byte, disk.GetSize()), 0o600); err != nil {
		t.Fatal(err)
	}
	_, _, done, err := f.k.AllLayers(t.Context(), "", testVM, "", quiet)
	defer done()
	if !problem.Is(err, problem.Conflict) {
		t.Errorf("AllLayers: %v, want a checksum mismatch", err)
	}
}

func TestBackupSurvivesAPowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	f := setUp(t, disk.Dir)
	for range 2 {
		f.write()
		b := f.make(&berthv1.BackupAllocRequest{})
		disk.Cut()
		if _, err := f.k.Verify(t.Context(), "", testVM, b.GetId(), quiet); err != nil {
			t.Error(err)
		}
	}
}
