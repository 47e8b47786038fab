package nodepool

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOnlyLargeChangesAreCommitted(t *testing.T) {
	offer := func(milli uint32, throttled string) *berthv1.BestEffortOffer {
		return &berthv1.BestEffortOffer{CpuMilli: milli, MemoryMib: 1000, Throttled: throttled}
	}
	for name, c := range map[string]struct {
		pool                 string
		stored, latest, want *berthv1.BestEffortOffer
	}{
		"first":             {"", nil, offer(0, ""), offer(0, "")},
		"small change":      {"", offer(4000, ""), offer(3700, ""), offer(4000, "")},
		"large change":      {"", offer(4000, ""), offer(3500, ""), offer(3500, "")},
		"throttled":         {"", offer(4000, ""), offer(4000, "busy"), offer(4000, "busy")},
		"unknown":           {"", offer(4000, ""), nil, offer(4000, "")},
		"policy is deleted": {"other", offer(4000, ""), offer(4000, ""), nil},
	} {
		nodes, got := []*berthv1.Node{{Id: "n", Pool: c.pool, BestEffort: c.stored}}, c.stored
		for _, change := range outdated(slices.Values(nodes), map[string]bool{"default": true}, func(string) *berthv1.BestEffortOffer { return c.latest }) {
			if got = change.GetOffer(); proto.Equal(got, c.stored) {
				t.Errorf("%s: the stored offer is committed again", name)
			}
		}
		if !proto.Equal(got, c.want) {
			t.Errorf("%s: the offer is %v, want %v", name, got, c.want)
		}
	}
}
