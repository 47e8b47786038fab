package resourcerules

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxSharing is the number of changes above which a common value, such as a default, relates none of them.
const maxSharing = 8

// relations guesses which changes need each other: those that add or remove the same value, such as an
// address, a host or a resource's name. A wrong guess costs only time.
type relations struct {
	// position has the changes without a step.
	position map[*berthv1.ResourceChanged]int
	values   map[*berthv1.ResourceChanged][]string
	changes  map[string][]*berthv1.ResourceChanged
}

func newRelations(d *state.Draft, changes []*berthv1.ResourceChanged) *relations {
	r := &relations{map[*berthv1.ResourceChanged]int{}, map[*berthv1.ResourceChanged][]string{}, map[string][]*berthv1.ResourceChanged{}}
	for i, c := range changes {
		const before, after = 1, 2
		stored, sides := d.Resource(c.GetRef()), map[string]int{}
		markValues(sides, structpb.NewStructValue(stored.GetSpec()), before)
		markValues(sides, structpb.NewStructValue(stored.GetStatus().GetDetails()), before)
		markValues(sides, structpb.NewStructValue(c.GetSet().GetSpec()), after)
		r.position[c], sides[c.GetRef().GetName()] = i, after
		for _, value := range slices.Sorted(maps.Keys(sides)) {
			if sides[value] != before|after { // a value may be common in the cluster, but not in a namespace
				r.values[c] = append(r.values[c], c.GetRef().GetNamespace()+"/"+value, value)
			}
		}
		for _, value := range r.values[c] {
			r.changes[value] = append(r.changes[value], c)
		}
	}
	return r
}

// markValues sets a bit for each string and number in v.
func markValues(sides map[string]int, v *structpb.Value, bit int) {
	switch x := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		sides[x.StringValue] |= bit
	case *structpb.Value_NumberValue:
		sides[fmt.Sprint(x.NumberValue)] |= bit
	}
	for _, item := range v.GetListValue().GetValues() {
		markValues(sides, item, bit)
	}
	for _, field := range v.GetStructValue().GetFields() {
		markValues(sides, field, bit)
	}
}

// nearest returns first and the changes that are most directly related to it, about n in all.
func (r *relations) nearest(first *berthv1.ResourceChanged, n int) []*berthv1.ResourceChanged {
	found, seen := []*berthv1.ResourceChanged{first}, map[*berthv1.ResourceChanged]bool{first: true}
	for i := 0; i < len(found) && len(found) < n; i++ {
		for _, value := range r.values[found[i]] {
			if len(r.changes[value]) > maxSharing {
				continue
			}
			for _, c := range r.changes[value] {
				if _, left := r.position[c]; left && !seen[c] {
					found, seen[c] = append(found, c), true
				}
			}
		}
	}
	return found
}
