package backup

import (
	"testing"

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
