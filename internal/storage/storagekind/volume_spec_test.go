package storagekind

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVolumeWithScheduledSnapshotsMayFollowDrains(t *testing.T) {
	if err := CheckVolumeSpec(&berthv1.VolumeSpec{Follow: true, Snapshot: &berthv1.SnapshotPolicy{}}); err != nil {
		t.Fatal(err)
	}
}
