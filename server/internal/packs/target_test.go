package packs

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRollbackTarget(t *testing.T) {
	for _, tc := range []struct {
		operation, result string
		want              uint32
	}{
		{opUpgrade, stateInterrupted, 2},
		{opRollback, stateInterrupted, 3},
		{opRollback, "", 3}, // the leader has crashed
		{opRollback, stateFailed, 2},
		{opRollback, stateDeployed, 2},
	} {
		record := &berthv1.InstalledPack{History: []*berthv1.PackRevision{
			{Number: 1, Result: stateDeployed}, {Number: 2, Result: stateDeployed}, {Number: 3, Operation: tc.operation, Result: tc.result},
		}}
		d := &deployment{session: &session{record: record}, q: &berthv1.ChangePackRequest{Operation: opRollback}}
		if _, got, err := d.base(t.Context()); err != nil || got.GetNumber() != tc.want {
			t.Errorf("after %s with result %q: got revision %d, %v; want %d", tc.operation, tc.result, got.GetNumber(), err, tc.want)
		}
	}
}
