package ordered

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

type pair struct{ key, value int }

func byKey(a, b pair) int { return cmp.Compare(a.key, b.key) }

func TestTablesMatchAMap(t *testing.T) {
	for name, create := range map[string]func(func(a, b pair) int) Table[pair]{"boxed": New[pair], "inline": NewInline[pair]} {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			table, model := create(byKey), map[int]pair{}
			clone, cloned := table.Clone(), []pair(nil)
			for step := range rapid.IntRange(1, 200).Draw(t, "steps") {
				item := pair{rapid.IntRange(0, 80).Draw(t, "key"), step}
				want, exists := model[item.key]
				var got pair
				var found bool
				switch rapid.SampledFrom([]string{"set", "set", "delete", "lookup", "clone"}).Draw(t, "operation") {
				case "set":
					got, found = table.Set(item)
					model[item.key] = item
				case "delete":
					got, found = table.Delete(item)
					delete(model, item.key)
				case "clone":
					clone, cloned = table.Clone(), slices.SortedFunc(maps.Values(model), byKey)
					fallthrough
				default:
					got, found = table.Lookup(item)
				}
				if got != want || found != exists || table.Get(item) != model[item.key] || table.Len() != len(model) {
					t.Fatalf("key %d: got %v, %t; want %v, %t", item.key, got, found, want, exists)
				}
			}
			if got := slices.Collect(clone.All()); !slices.Equal(got, cloned) {
				t.Fatalf("the clone has %v, want %v", got, cloned)
			}
			pivot := pair{key: rapid.IntRange(0, 80).Draw(t, "pivot")}
			sorted := slices.SortedFunc(maps.Values(model), byKey)
			above := slices.DeleteFunc(slices.Clone(sorted), func(p pair) bool { return p.key < pivot.key })
			below := slices.DeleteFunc(sorted, func(p pair) bool { return p.key > pivot.key })
			slices.Reverse(below)
			if up, down := slices.Collect(table.Ascend(pivot)), slices.Collect(table.Descend(pivot)); !slices.Equal(up, above) || !slices.Equal(down, below) {
				t.Fatalf("from %d: got %v and %v, want %v and %v", pivot.key, up, down, above, below)
			}
		}))
	}
}
