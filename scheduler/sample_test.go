package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PlaceSampled picks the node that a scan of the sampled nodes would.
func TestPlaceSampled(t *testing.T) {
	w := &world{t: t, f: NewFleet(), nodes: map[string]*berthv1.Node{}}
	for i := range 6 {
		w.node(fmt.Sprintf("n%d", i), options{})
		w.cell(fmt.Sprintf("%dx1", i+1), "1000", options{})
	}
	w.flush()
	every := askOf(t, jobOf(t, "every", options{"cpu": {"500"}}), options{"cpu": {"500"}})
	every.Nodes = slices.Collect(maps.Keys(w.f.slots))
	Place(w.f, []*Ask{every})
	ask := askOf(t, jobOf(t, "it", options{"cpu": {"1500"}}), options{"cpu": {"1500"}})
	for _, test := range []struct {
		slots []int32
		most  int
		want  string
	}{
		{[]int32{5, 3, 1, 2}, 9, "n1"}, // the fullest that fits
		{[]int32{5, 3, 1, 2}, 2, "n3"}, // n1 is not sampled
		{[]int32{0, 5}, 1, "n5"},       // n0 does not fit, so it does not count
		{[]int32{0}, 9, ""},
		{nil, 9, ""},
	} {
		var res Result
		PlaceSampled(&res, w.f, ask, test.most, &fixedSampler{slots: test.slots})
		name := ""
		for i, p := range res.Placed {
			name += w.f.NodeAt(p.Slot).GetName()
			w.f.Release(ask.Group, p.Slot, res.Grant(i))
		}
		if name != test.want {
			t.Errorf("of %v, at most %d: %q, want %q", test.slots, test.most, name, test.want)
		}
	}
}

// fixedSampler yields the given slots once.
type fixedSampler struct{ slots []int32 }

func (s *fixedSampler) Start(int) {}

func (s *fixedSampler) Next() (int32, bool) {
	if len(s.slots) == 0 {
		return 0, false
	}
	slot := s.slots[0]
	s.slots = s.slots[1:]
	return slot, true
}
