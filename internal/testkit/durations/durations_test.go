package durations

import (
	"maps"
	"slices"
	"testing"
)

func TestLongestFirst(t *testing.T) {
	table := Table{{"quick", "a"}: 10, {"full", "a"}: 90, {"quick", "b"}: 20, {"full", "c"}: 15}
	for tier, want := range map[string][]string{
		"quick":   {"b", "c", "a", "z", "y"},
		"full":    {"a", "b", "c", "z", "y"},
		"release": {"a", "b", "c", "z", "y"},
	} {
		items := []string{"z", "a", "y", "b", "c"}
		if table.LongestFirst(tier, items, func(item string) string { return item }); !slices.Equal(items, want) {
			t.Errorf("%s: got %q, want %q", tier, items, want)
		}
	}
}

func TestRecordOmitsShortDurations(t *testing.T) {
	got := parse(Table{{"quick", "drivers/qemu"}: 120, {"quick", "client"}: minimum - 1}.String())
	if want := (Table{{"quick", "drivers/qemu"}: 120}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestRecordIsWellFormed catches a line that parse would ignore, such as a merge conflict's marker.
func TestRecordIsWellFormed(t *testing.T) {
	if got := Recorded().String(); got != recorded {
		t.Errorf("%s should be:\n%s", File, got)
	}
}
