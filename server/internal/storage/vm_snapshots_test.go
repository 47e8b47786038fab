package storage

import (
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Two snapshots at a time would share one reservation, and could exceed the quota together.
func TestOwnSnapshotsAreReservedOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSAN(t, &berthv1.VolumeState{Pool: "san"})
		s.agent = func(*berthv1.StreamOrder) *berthv1.StreamFrame {
			return result(&berthv1.VolumeResult{Survey: &berthv1.VolumeSurvey{SnapshotMib: 10}})
		}
		for range 2 {
			release, err := s.Volumes.ReserveOwnSnapshot(t.Context(), s.volume(), 5)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.Volumes.ReserveOwnSnapshot(t.Context(), s.volume(), 0); !problem.Is(err, problem.Conflict) {
				t.Errorf("a concurrent snapshot: got %v, want a conflict", err)
			}
			if got := s.volume().GetState().GetCopyMib(); got != 15 {
				t.Errorf("%d MiB are reserved, want 15", got)
			}
			if release(); s.volume().GetState().GetCopyMib() != 0 {
				t.Error("the reservation outlives the snapshot")
			}
		}
	})
}
