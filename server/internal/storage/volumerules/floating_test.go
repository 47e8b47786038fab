package volumerules

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVolumesOfAStoppedVM(t *testing.T) {
	for _, c := range []struct {
		name                             string
		off, follow, moves, drain, float bool
	}{
		{name: "a start"},
		{name: "a start with a volume that follows", follow: true},
		{name: "an update", off: true},
		{name: "an update with a volume that follows", off: true, follow: true, float: true},
		{name: "a migration", off: true, moves: true, float: true},
		{name: "a drain", off: true, drain: true, float: true},
	} {
		old := alloc("vm", "n1", single, func(a *berthv1.Alloc) {
			a.Power, a.Assignment.Stopped = &berthv1.Power{Off: c.off, Sequence: 1}, true
		})
		host := node("n1")
		if c.drain {
			host.Drain = &berthv1.Drain{}
		}
		view := world(host, old, volume("data", 10, on("n1"), func(v *berthv1.Volume) { v.Spec.Follow = c.follow }))
		next := &berthv1.Alloc{Namespace: "default", Job: "vm", Group: "g", PreviousAlloc: old.GetId()}
		b := Bind(view, &Claimant{Alloc: next, Ignored: old.GetId(), Moves: c.moves}, &berthv1.VolumeRequest{Name: "data"})
		if b.Err != nil || b.Floating != c.float {
			t.Errorf("%s: floating is %t, with the error %v", c.name, b.Floating, b.Err)
		}
	}
}
