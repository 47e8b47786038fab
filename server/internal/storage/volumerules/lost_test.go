package volumerules

import (
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLostVolumeLeavesQuotaForItsBackup(t *testing.T) {
	for _, c := range []struct {
		name   string
		items  []any
		remedy string
	}{
		{"removed", []any{volume("small/old", 80, on("gone"))}, ""},
		{"removed and recycled", []any{volume("small/old", 80, on("gone"), deleted)}, ""},
		{"down", []any{node("n2", down), volume("small/old", 80, on("n2"), deleted)}, "berth node remove n2"},
		{"level 3", []any{level(3), volume("small/old", 80, on("gone"))}, "purge the volume"},
		{"ready", []any{volume("small/old", 80, on("n2"))}, "delete volumes"},
	} {
		err := CheckChange(world(c.items...), nil, volume("small/restored", 80, on("n1")))
		if (err == nil) != (c.remedy == "") || err != nil && !strings.Contains(problem.From(err).Remedy, c.remedy) {
			t.Errorf("%s: got %v, want the remedy %q", c.name, err, c.remedy)
		}
	}
}

func TestDisksOfASuccessorDoNotCount(t *testing.T) {
	n := node("n1", retains("red", 1), retains("red", 2), retains("red", 4))
	n.RetainedDisks[1].NamespaceId, n.RetainedDisks[2].NamespaceId = "own", "successor"
	if got := RetainedMiB(world(n, &berthv1.Namespace{Name: "red", Id: "own"}), "red"); got != 3 {
		t.Errorf("got %d MiB, want 3", got)
	}
}
