package apply

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPurgedJobIsCreatedAgain(t *testing.T) {
	for _, tc := range []struct {
		live *Object
		want string
	}{
		{&Object{Stored: &berthv1.Job{Stopped: true, Purge: true}}, "created"},
		{&Object{Stored: &berthv1.Job{Stopped: true}}, "updated"},
		{&Object{Stored: &berthv1.Volume{}}, "updated"},
	} {
		c := &Change{Live: tc.live, Diff: []*berthv1.FieldDiff{{Path: "stopped"}}}
		if got := c.Action(); got != tc.want {
			t.Errorf("over %v: action = %s, want %s", tc.live.Stored, got, tc.want)
		}
	}
}
