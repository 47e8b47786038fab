package cli

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestFormatMigrationBlocker(t *testing.T) {
	blocker := &berthv1.Problem{Field: berthv1.SnapshotsField, Reason: "the VM has snapshots", Remedy: "delete them"}
	if got, want := FormatMigrationBlocker(blocker), "cannot migrate live: the VM has snapshots (delete them)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
