package scheduler

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
)

// The full scan shares its views with the index, so it cannot verify them. This test compares
// views with the checks' results for each node, while nodes change and caches are cleared.
func TestViewsMatchChecks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f := NewFleet()
		for i := range rapid.SampledFrom([]int{0, 61, 127}).Draw(t, "before") { // so that the later nodes span two bitmap words
			_, _ = f.UpsertNode(drawStaticNode(t, fmt.Sprint("before", i)))
		}
		var views []*staticView
		id := func(t *rapid.T) string { return fmt.Sprint("n", rapid.IntRange(0, 5).Draw(t, "node")) }
		t.Repeat(map[string]func(*rapid.T){
			"node":   func(t *rapid.T) { _, _ = f.UpsertNode(drawStaticNode(t, id(t))) }, // views ignore hardware
			"remove": func(t *rapid.T) { f.RemoveNode(id(t)) },
			"view":   func(t *rapid.T) { views = append(views, f.static(drawChecks(t))) },
			"forget": func(*rapid.T) { clear(f.views); clear(f.columns) },
			"look": func(t *rapid.T) {
				for _, v := range views {
					f.refresh(v)
					requireView(t, f, v)
				}
			},
		})
	})
}

var (
	drawAttribute = rapid.SampledFrom([]string{"a", "b"})
	drawValue     = rapid.SampledFrom([]string{"", "1", "2"})
)

func drawStaticNode(t *rapid.T, id string) *berthv1.Node {
	n := &berthv1.Node{Id: id, Status: berthv1.Node_ready, Eligibility: berthv1.Node_eligible,
		Attributes: rapid.MapOfN(drawAttribute, drawValue, 0, 2).Draw(t, "attributes")}
	switch rapid.IntRange(0, 3).Draw(t, "flaw") {
	case 1:
		n.Pool = "other"
	case 2:
		n.Taints = []*berthv1.Taint{{Key: "k", Effect: berthv1.Taint_avoid}}
	}
	return n
}

func drawChecks(t *rapid.T) *staticChecks {
	checks := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) constraint.Check {
		operator := rapid.SampledFrom([]string{"=", "!=", "is_set", "not_set"}).Draw(t, "operator")
		c, err := constraint.Compile(drawAttribute.Draw(t, "attribute"), operator, drawValue.Draw(t, "value"))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}), 0, 2)
	s := &staticChecks{pool: rapid.SampledFrom([]string{defaultPool, AllPools}).Draw(t, "pool"), constraints: checks.Draw(t, "constraints")}
	for _, c := range checks.Draw(t, "affinities") {
		s.affinities = append(s.affinities, affinity{c, 50})
	}
	s.computeKey()
	return s
}

func requireView(t *rapid.T, f *Fleet, v *staticView) {
	for slot := range int32(len(f.nodes)) {
		n, s := f.NodeAt(slot), v.checks
		if want := n != nil && s.ok(n, nil); v.ok.Has(slot) != want {
			t.Fatalf("%s returns %v for %v, but its view differs", s.key, want, n)
		}
		want := -lastResortPenalty * int64(boolToUint(s.avoids(n)))
		for _, a := range s.affinities {
			if a.Match(constraint.NodeAttribute(n, a.Attribute)) {
				want += scoreUnit / int64(len(s.affinities))
			}
		}
		if n != nil && v.score(slot) != want {
			t.Fatalf("%s scores %v as %d, but its view has %d", s.key, n, want, v.score(slot))
		}
	}
}
