package vmname

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMigrating(t *testing.T) {
	successor := &berthv1.Alloc{Id: "a1", Job: "db", Group: "vm", NodeName: "n2"}
	for owner, want := range map[string]string{
		"vm/db": "alloc_id: VM db is already migrating to n2 (wait until the migration has finished)",
		"":      "alloc_id: db.vm[0] is already migrating to n2 (wait, or cancel the migration with berth alloc stop a1)",
	} {
		if got := Migrating(&berthv1.Job{Name: "db", Owner: owner}, successor).Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
