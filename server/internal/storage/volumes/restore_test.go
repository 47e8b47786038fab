package volumes

import (
	"errors"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A refusal makes the caller delete the new volume.
func TestRestoreOutlastsAnOutage(t *testing.T) {
	f := newInstances(t, "")
	v := volumerules.New("shop", "big", "id", &berthv1.VolumeSpec{Pool: volumerules.LocalPool, SizeMib: 1, Restore: "db@1"}, f.view().Node("n1"))
	expect := func(what string, err error, ends bool) {
		t.Helper()
		if _ = f.note(v, stepCreate, f.keepRestoring(f.view(), v, err)); (f.CreationError(v) != nil) != ends {
			t.Errorf("%s (%v) ends the restore: %t, want %t", what, err, !ends, ends)
		}
	}
	unreachable := func() error { _, err := nodeFor(f.view(), v); return err }
	unmounted := refused(problem.New(problem.Unavailable, "location", "not mounted"))
	expect("a first attempt without the target", unmounted, true)
	expect("a power cut", errors.New("the connection was lost"), false)
	f.setNode("n1", berthv1.Node_down)
	expect("a node that is down", unreachable(), false)
	f.setNode("n1", berthv1.Node_ready)
	expect("a target that is not back yet", unmounted, false)
	expect("damage", refused(problem.New(problem.Unavailable, "repository", "damaged")), true)
	f.write(func(tx *state.Tx) { tx.DeleteNode("n1") })
	expect("a removed node", unreachable(), true)
}
