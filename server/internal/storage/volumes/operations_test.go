package volumes

import (
	"fmt"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestBeginScheduled(t *testing.T) {
	for _, c := range []struct {
		name      string
		scheduled int
		due, full bool
		want      string
	}{
		{"idle", 2, false, false, ""},
		{"due", 2, true, false, "snapshot"},
		{"expired", 3, false, false, "delete s0"},
		{"a due snapshot comes first", 3, true, false, "snapshot"},
		{"unless several have expired", 4, true, false, "delete s0"},
		{"or it needs the space", 3, true, true, "delete s0"},
		{"kept snapshots do not make space", 2, true, true, "error"},
	} {
		v := &berthv1.Volume{
			Spec:  &berthv1.VolumeSpec{Snapshot: &berthv1.SnapshotPolicy{Keep: 2}},
			State: &berthv1.VolumeState{Snapshots: []*berthv1.VolumeSnapshot{{Name: "manual"}}},
		}
		for i := range c.scheduled {
			v.State.Snapshots = append(v.State.Snapshots, &berthv1.VolumeSnapshot{Name: fmt.Sprint("s", i), Scheduled: true})
		}
		got := ""
		begun, err := beginScheduled(v, c.due, func(op *berthv1.VolumeOperation) error {
			switch {
			case op.GetAction() == berthv1.VolumeOperation_delete_snapshot:
				got = "delete " + op.GetName()
			case c.full:
				return problem.New(problem.Exhausted, "name", "no space")
			default:
				got = "snapshot"
			}
			return nil
		})
		if err != nil {
			got = "error"
		}
		if got != c.want || begun != (c.want != "") {
			t.Errorf("%s: got %q, %t; want %q", c.name, got, begun, c.want)
		}
	}
}

func TestSharedVolumeIsNotRevertedDuringABackup(t *testing.T) {
	m, revert := &Manager{}, &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_revert}
	v := &berthv1.Volume{Spec: &berthv1.VolumeSpec{Shared: true}, State: &berthv1.VolumeState{Id: "a"}}
	before := m.checkNotBackingUp(v, revert)
	m.backingUp.Store("a", true)
	if during := m.checkNotBackingUp(v, revert); before != nil || !problem.Is(during, problem.Conflict) {
		t.Errorf("before the backup: %v; during it: %v", before, during)
	}
}
