package ceph

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func ago(minutes int) *timestamppb.Timestamp {
	return timestamppb.New(noon.Add(-time.Duration(minutes) * time.Minute))
}

func held(owner string, minutes int) *berthv1.Node {
	return &berthv1.Node{Hold: &berthv1.NodeHold{Owner: owner, Since: ago(minutes)}}
}

// drained returns a node that an operator has drained, and that has had its status since.
func drained(status berthv1.Node_Status, minutes int) *berthv1.Node {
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

// answers returns Ceph's answers by the node's ID. It can spare the nodes that are not listed.
func answers(by map[string]string) func(*berthv1.Node) (*berthv1.CephStopCheck, error) {
	return func(n *berthv1.Node) (*berthv1.CephStopCheck, error) {
		switch answer := by[n.GetId()]; answer {
		case "unknown":
			return nil, errors.New("timeout")
		case "idle":
			return &berthv1.CephStopCheck{Idle: true}, nil
		default:
			return &berthv1.CephStopCheck{Refusal: answer}, nil
		}
	}
}

func TestOneHostStopsFirst(t *testing.T) {
	stuck, dead := drained(berthv1.Node_ready, 5), held("incident/2", 1)
	stuck.Drain.DoneTime, dead.Status = nil, berthv1.Node_down
	for name, tc := range map[string]struct {
		a, b  *berthv1.Node
		ceph  map[string]string
		waits string
	}{
		"no claims":                     {&berthv1.Node{}, &berthv1.Node{}, nil, ""},
		"one hold":                      {held("maintenance/patch", 1), &berthv1.Node{}, nil, "b"},
		"two repairs":                   {held("incident/1", 1), held("incident/2", 2), nil, "a"},
		"repairs at one time":           {held("incident/1", 1), held("incident/2", 1), nil, "b"},
		"two drains":                    {drained(berthv1.Node_ready, 2), drained(berthv1.Node_ready, 1), nil, "b"},
		"a drain, then a hold":          {drained(berthv1.Node_ready, 2), held("incident/1", 1), nil, "b"},
		"an old drain":                  {drained(berthv1.Node_ready, 61), held("incident/1", 1), nil, "a"},
		"a drain that never completes":  {stuck, held("incident/1", 1), nil, "a"},
		"rebalancing":                   {held("rebalance/default", 2), held("incident/1", 1), nil, "a"},
		"the first needs the second":    {held("maintenance/patch", 2), held("incident/1", 1), map[string]string{"a": "no"}, "a"},
		"the first is down":             {drained(berthv1.Node_down, 2), held("incident/1", 1), map[string]string{"a": "idle"}, ""},
		"the second is unused":          {held("maintenance/patch", 2), held("incident/1", 1), map[string]string{"b": "idle"}, ""},
		"only the agent is silent":      {held("maintenance/patch", 2), dead, nil, "b"},
		"Ceph does not respond":         {held("maintenance/patch", 2), dead, map[string]string{"a": "unknown", "b": "unknown"}, "a"},
		"no answer about the first one": {held("maintenance/patch", 2), held("incident/1", 1), map[string]string{"a": "unknown"}, "ab"},
	} {
		tc.a.Id, tc.b.Id = "a", "b"
		waits, nodes := "", []*berthv1.Node{tc.a, tc.b}
		for _, n := range nodes {
			if new(stopQueue).risk(noon, n, nodes, answers(tc.ceph)) != "" {
				waits += n.GetId()
			}
		}
		if waits != tc.waits {
			t.Errorf("%s: %q waits, want %q", name, waits, tc.waits)
		}
	}
}

func TestAHostThatOvertakesStaysAhead(t *testing.T) {
	a, b := held("maintenance/patch", 2), held("incident/1", 1)
	a.Id, b.Id = "a", "b"
	var q stopQueue
	mayStop := func(n *berthv1.Node, ceph map[string]string) bool {
		return q.risk(noon, n, []*berthv1.Node{a, b}, answers(ceph)) == ""
	}
	if !mayStop(b, map[string]string{"a": "no"}) || mayStop(a, nil) || !mayStop(b, nil) {
		t.Error("the overtaking host does not keep its place")
	}
	if b.Hold = held("incident/2", 0).GetHold(); !mayStop(a, nil) || mayStop(b, nil) {
		t.Error("a later claim inherits the place")
	}
}
