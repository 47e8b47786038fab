package scheduler

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

// scattered returns two switches that each have one free node, and one with a job that has the given options.
func scattered(t *testing.T, a, b string) *cluster {
	c := newTree(t, "s/a:2", "s/b:2")
	c.f.SetHolders(c.on, func() time.Time { return epoch })
	c.mustStart("a1 mem=400 nodes=a1 prio=1 "+a, "b1 mem=400 nodes=b1 prio=1 "+b)
	return c
}

// limitedGang is like gang, with a max_run_time.
func (c *cluster) limitedGang(spec string, limit time.Duration) []*Ask {
	asks := c.gang(spec)
	g := asks[0].Group
	g.job.MaxRunTime = durationpb.New(limit)
	g.patience = patienceOf(g)
	return asks
}

func TestGangWaitsForOneSwitchOnlyIfLimitsFreeOne(t *testing.T) {
	for _, tc := range []struct {
		name, a, b, gang string
		limit, wait      time.Duration
		want             string
	}{
		{"as long as its limit", "runs=600", "runs=9000", "count=2", time.Hour, time.Hour, ""},
		{"at most two hours", "runs=600", "endless", "count=2", 72 * time.Hour, 2 * time.Hour, ""},
		{"behind limits beyond twice its own", "runs=7300", "runs=9000", "count=2", time.Hour, time.Hour, "ab"},
		{"behind limits beyond six hours", "runs=21700", "endless", "count=2", 72 * time.Hour, 2 * time.Hour, "ab"},
		{"without a limit", "runs=600", "runs=9000", "count=2", 0, 0, "ab"},
		{"behind jobs without limits", "", "endless", "count=2", time.Hour, time.Hour, "ab"},
		{"larger than a switch", "runs=600", "runs=9000", "count=6 mem=100 cpu=1000 constraint=node.name,!=,a1 constraint=node.name,!=,b1", time.Hour, time.Hour, "aabbbb"},
		{"with its own locality", "runs=600", "runs=9000", "count=2 level=spine", time.Hour, 0, "ab"},
	} {
		c := scattered(t, tc.a, tc.b)
		asks, before := c.limitedGang(tc.gang, tc.limit), formatFleet(c.world)
		if got, wait := c.switchesOf(asks), asks[0].Group.LocalityWait(); got != tc.want || wait != tc.wait {
			t.Errorf("%s: got %q and a wait of %s, want %q and %s", tc.name, got, wait, tc.want, tc.wait)
		}
		if c.switchesOf(withRule(asks, nil)) == "" || formatFleet(c.world) != before || !c.f.CanEverFit(c.gang("count=4")) {
			t.Errorf("%s: the relaxed gang does not fit, or the fleet has changed", tc.name)
		}
	}
}

func TestWaitingGangHoldsOneSwitchAndPreemptsNothing(t *testing.T) {
	c := scattered(t, "runs=9000", "runs=600")
	asks := c.limitedGang("count=2", time.Hour)
	if _, unplaced := PlaceGang(c.f, asks); !strings.Contains(unplaced[0].Explanation.GetRemedies()[0], "at most 60 min") {
		t.Errorf("the explanation is %v", unplaced[0].Explanation)
	}
	trial := NewTrial(c.f, c.on, nil)
	if _, preempts := trial.PreemptGang(asks, 50); preempts {
		t.Error("the gang preempts although it fits")
	}
	trial.Undo()
	h := c.f.HoldCapacity(asks, c.on, epoch)
	if nodes := slices.Sorted(slices.Values(h.Nodes())); !slices.Equal(nodes, []string{"id-b0", "id-b1"}) {
		t.Errorf("the hold is on %v", nodes)
	}
	c.exit("b1")
	if h.Release(); c.switchesOf(asks) != "bb" {
		t.Errorf("got %q", c.switchesOf(asks))
	}
}

func TestGangDoesNotWaitAfterPreempting(t *testing.T) {
	c := scattered(t, "runs=600", "runs=600")
	c.mustStart("b0 mem=400 nodes=b0 prio=1 runs=600")
	for i := range c.running[:2] {
		c.running[i].Fixed = true
	}
	asks, trial := c.limitedGang("count=2", time.Hour), NewTrial(c.f, c.on, nil)
	ways, _ := trial.PreemptGang(asks, 50)
	trial.Undo()
	h, got := c.f.HoldWays(asks, ways, epoch), ""
	c.exit("b0")
	h.Suspend(func() { got = c.switchesOf(asks) })
	if h.Release(); got != "ab" || len(c.f.claims) > 0 {
		t.Errorf("got %q", got)
	}
}
