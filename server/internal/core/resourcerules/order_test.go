package resourcerules

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// TestOrderDoesLinearWork gives resource i the value of resource from(i), which must not keep it.
func TestOrderDoesLinearWork(t *testing.T) {
	ref := func(i int) *berthv1.ResourceRef { return networkkind.DNSZone.Ref("default", fmt.Sprint("z", i)) }
	spec := func(i int) *structpb.Struct {
		return &structpb.Struct{Fields: map[string]*structpb.Value{"domain": structpb.NewStringValue(fmt.Sprint("d", i)), "ttl": structpb.NewNumberValue(60)}}
	}
	for _, test := range []struct {
		name     string
		n, steps int
		from     func(i int) int
		renames  bool
	}{
		{name: "independent", n: 1000, steps: 1000, from: func(i int) int { return i + 1000 }},
		{name: "distant swaps", n: 1000, steps: 500, from: func(i int) int { return (i + 500) % 1000 }},
		{name: "renames", n: 1000, steps: 2000, from: func(i int) int { return (i + 500) % 1000 }, renames: true},
		{name: "a cycle", n: 100, steps: 1, from: func(i int) int { return (i + 1) % 100 }},
		{name: "over the limit", n: 1000, from: func(i int) int { return (i + 1) % 1000 }},
	} {
		t.Run(test.name, func(t *testing.T) {
			d, source, checks := state.New().Draft(), map[*berthv1.ResourceChanged]int{}, 0
			var sets, deletions []*berthv1.ResourceChanged
			for i := range test.n {
				d.SetResource(ref(i), &berthv1.Resource{Kind: ref(i).GetKind(), Namespace: "default", Name: ref(i).GetName(), Spec: spec(i)})
				c := &berthv1.ResourceChanged{Ref: ref(i), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: spec(test.from(i))}}}
				if test.renames {
					c.Ref, deletions = ref(test.n+i), append(deletions, &berthv1.ResourceChanged{Ref: ref(i), Change: &berthv1.ResourceChanged_Delete{Delete: true}})
				}
				sets, source[c] = append(sets, c), test.from(i)
			}
			steps, refused, err := Order(t.Context(), d, sets, deletions, func(view *state.View, c *berthv1.ResourceChanged) error {
				checks++
				if c.GetSet() != nil && view.Resource(ref(source[c])).GetSpec().GetFields()["domain"].GetStringValue() == fmt.Sprint("d", source[c]) {
					return errors.New("taken")
				}
				return nil
			})
			if test.steps == 0 {
				if !problem.Is(err, problem.Exhausted) || checks > maxWork {
					t.Errorf("after %d checks: %v", checks, err)
				}
			} else if err != nil || len(refused) > 0 || len(steps) != test.steps || test.steps > 1 && checks > 15*test.n {
				t.Errorf("%d steps and %d refusals after %d checks: %v", len(steps), len(refused), checks, err)
			}
		})
	}
}
