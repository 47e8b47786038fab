package disks

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDisksOfAnUnfinishedMigrationAreMarked(t *testing.T) {
	for _, started := range []bool{false, true} {
		r := &record{}
		r.retire(&Owner{Alloc: &berthv1.Alloc{Incoming: true}, Started: started})
		if strings.Contains(r.Reason, "incomplete") == started {
			t.Errorf("started %v: the reason is %q", started, r.Reason)
		}
	}
}
