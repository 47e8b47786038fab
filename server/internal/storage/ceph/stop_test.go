package ceph

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func ago(minutes time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(noon.Add(-minutes * time.Minute))
}

func held(owner string, minutes time.Duration) *berthv1.Node {
	return &berthv1.Node{Hold: &berthv1.NodeHold{Owner: owner, Since: ago(minutes)}}
}

// drained returns a node that an operator has drained, and that has had its status since.
func drained(status berthv1.Node_Status, minutes time.Duration) *berthv1.Node {
	return &berthv1.Node{Status: status, StatusTime: ago(minutes), Drain: &berthv1.Drain{StartTime: ago(minutes), DoneTime: ago(minutes)}}
}

func TestNooutHosts(t *testing.T) {
	parked, reinstalling := drained(berthv1.Node_down, 1), held("incident/1", 1)
	parked.Hold, reinstalling.Hold.AwaitsSuccessor = &berthv1.NodeHold{Owner: "maintenance/patch", Parked: true, Drained: true}, true
	for name, tc := range map[string]struct {
		node *berthv1.Node
		want bool
	}{
		"maintenance":            {held("maintenance/patch", 1), true},
		"repair":                 {held("incident/1", 1), true},
		"rebalancing":            {held("rebalance/default", 1), false},
		"failed maintenance":     {parked, false},
		"reinstallation":         {reinstalling, false},
		"drained, and up":        {drained(berthv1.Node_ready, 1), false},
		"drained, and down":      {drained(berthv1.Node_down, 59), true},
		"drained, down for long": {drained(berthv1.Node_down, 61), false},
		"down":                   {&berthv1.Node{Status: berthv1.Node_down, StatusTime: ago(1)}, false},
		"removed":                {nil, false},
	} {
		s := running("a:1", "b:1")
		s.GetHosts()[1].Removing = true
		if got := strings.Join(nooutHosts(noon, s, func(string) *berthv1.Node { return tc.node }), ""); got != map[bool]string{true: "a"}[tc.want] {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestOneHostStopsFirst(t *testing.T) {
	for name, tc := range map[string]struct {
		a, b  *berthv1.Node
		waits string
	}{
		"no claims":            {&berthv1.Node{}, &berthv1.Node{}, ""},
		"one hold":             {held("maintenance/patch", 1), &berthv1.Node{}, "b"},
		"two repairs":          {held("incident/1", 1), held("incident/2", 2), "a"},
		"repairs at one time":  {held("incident/1", 1), held("incident/2", 1), "b"},
		"two drains":           {drained(berthv1.Node_ready, 2), drained(berthv1.Node_ready, 1), "b"},
		"a drain, then a hold": {drained(berthv1.Node_ready, 2), held("incident/1", 1), "b"},
		"an old drain":         {drained(berthv1.Node_ready, 61), held("incident/1", 1), "a"},
	} {
		tc.a.Id, tc.b.Id = "a", "b"
		waits := ""
		for _, n := range []*berthv1.Node{tc.a, tc.b} {
			if stopsFirst(noon, tc.a, n)+stopsFirst(noon, tc.b, n) != "" {
				waits += n.GetId()
			}
		}
		if waits != tc.waits {
			t.Errorf("%s: %q waits, want %q", name, waits, tc.waits)
		}
	}
}
