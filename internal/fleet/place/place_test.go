package place

import (
	"slices"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{
		"leaf1": true, "spine[1-4]": true, "zürich/r1": true, strings.Repeat("a", MaxName): true,
		"a b": false, "a\x1b[0m": false, "a\u00a0b": false, "\xff": false, strings.Repeat("a", MaxName+1): false,
	} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestOrder(t *testing.T) {
	places := []*berthv1.NodePlace{nil, {Switch: "leaf10"}, {Switch: "leaf2"}, {Switch: "leaf2", Nvlink: "b1"}, {Zone: "a", Switch: "leaf99"}}
	slices.SortFunc(places, Compare)
	var got []string
	for _, p := range places {
		got = append(got, Format(p))
	}
	if want := []string{"zone a, switch leaf99", "switch leaf2, nvlink b1", "switch leaf2", "switch leaf10", ""}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
