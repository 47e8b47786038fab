package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) newCheck() *Check { return NewCheck(c.store.View(), time.Now()).Recover(true) }

// summarize lists the restarts and casualties, sorted. A casualty that is not expected back is in brackets.
func summarize(o *simulator.Outcome, err error) string {
	if err != nil {
		return err.Error()
	}
	var parts []string
	for _, r := range o.Restarts {
		parts = append(parts, fmt.Sprintf("%s>%s", r.Alloc.GetJob(), r.Alloc.GetNodeName()))
	}
	for _, x := range o.Casualties {
		format := "%s:%s"
		if !x.Expected {
			format = "(%s:%s)"
		}
		parts = append(parts, fmt.Sprintf(format, x.Alloc.GetJob(), x.Cause))
	}
	slices.Sort(parts)
	return strings.Join(parts, " ")
}

func (c *cluster) wantOutcome(want string) func(*simulator.Outcome, error) {
	return func(o *simulator.Outcome, err error) {
		c.t.Helper()
		if got := summarize(o, err); got != want {
			c.t.Errorf("the outcome is %q, want %q", got, want)
		}
	}
}

// startOn runs jobs on a new node of 4 cores, which is the only one with free capacity.
func (c *cluster) startOn(node string, jobs ...*berthv1.Job) {
	c.node(node, 4000, 4000)
	for _, j := range jobs {
		c.register(j)
		c.settle(100 * time.Millisecond)
	}
}

func TestCheckNamesCauses(t *testing.T) {
	waitsAnHour := func(j *berthv1.Job) {
		j.Groups[0].OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(time.Hour), Replace: new(false)}
	}
	for want, job := range map[string]*berthv1.Job{
		"a>n2":            newJob("a", 1, 2000),
		"a:no_capacity":   newJob("a", 2, 1000, asGang, func(j *berthv1.Job) { j.Groups[0].Tasks[0].Resources.CpuMilli = 1500 }),
		"a:no_match":      newJob("a", 1, 1000, onNode("n1")),
		"a:local_data":    newJob("a", 1, 1000, stateful("", sticky, stopAfter(time.Minute))),
		"a:needs_fence":   newJob("a", 1, 1000, stateful("")),
		"a:policy":        newJob("a", 1, 1000, waitsAnHour),
		"a:over_quota":    newJob("a", 1, 1000, in("team")),
		"(a:per_node)":    newJob("a", 1, 1000, system, onNode("n1")),
		"(a:no_capacity)": newJob("a", 1, 3000, asBatch),
	} {
		withNodes(t, 0, func(c *cluster) {
			c.quota("team", &berthv1.Quota{CpuMilli: 1000})
			c.startOn("n1", job)
			c.quota("team", &berthv1.Quota{CpuMilli: 500})
			c.startOn("n2", newJob("filler", 1, 2000, onNode("n2")))
			check := c.newCheck()
			o, err := check.Fail(t.Context(), nodeID("n1"))
			if got := strings.Join(slices.Compact(strings.Fields(summarize(o, err))), " "); got != want {
				t.Fatalf("the outcome is %q, want %q", got, want)
			}
			if o.Survives() != (len(o.Casualties) == 0 || want[0] == '(') || o.LacksCapacity() != (want == "a:no_capacity") {
				t.Errorf("%s: Survives = %t, LacksCapacity = %t", want, o.Survives(), o.LacksCapacity())
			}
			if want == "a:no_capacity" && len(o.Casualties[0].Explanation.GetFailed()) == 0 {
				t.Errorf("the casualty has no explanation: %+v", o.Casualties[0])
			}
			c.wantOutcome(summarize(o, nil))(check.Fail(t.Context(), nodeID("n1"))) // the first failure was undone
		})
	}
}

func TestCheckFollowsVictims(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("high", 1, 4000, priority(80)))
		c.startOn("n2", newJob("mid", 1, 2000, priority(50)), newJob("low", 1, 2000, priority(20)))
		c.node("n3", 2000, 4000)
		o, err := c.newCheck().Fail(t.Context(), nodeID("n1"))
		if c.wantOutcome("high>n2 low:preempted mid>n3")(o, err); o.Casualties[0].PreemptedBy != "default/high" {
			t.Errorf("the casualty is %+v", o.Casualties[0])
		}
		c.setNode("n1", berthv1.Node_down)
		c.settle(outageWait + 5*time.Second)
		if c.on("n2", "high") != 1 || c.on("n3", "mid") != 1 || c.running("low") != 0 {
			t.Errorf("the failure had another result:\n%s", describeAll(c.store.View().Allocs("")))
		}
	})
}

func TestFullQuotaFailsOver(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.quota("team", &berthv1.Quota{CpuMilli: 3000})
		c.startOn("n1", newJob("web", 1, 1000, in("team")), newJob("db", 1, 1000, in("team"), stateful("", stopAfter(time.Second))),
			newJob("batch", 1, 1000, in("team"), asBatch), newJob("queued", 1, 1000, in("team"), asBatch))
		c.startOn("n2")
		c.wantOutcome("batch>n2 db>n2 web>n2")(c.newCheck().Fail(t.Context(), nodeID("n1")))
		c.setNode("n1", berthv1.Node_down)
		c.settle(outageWait + 5*time.Second)
		if c.runningOn("n2", "web")+c.runningOn("n2", "db")+c.runningOn("n2", "batch") != 3 || c.runningOn("n2", "queued") != 0 || c.refused > 0 {
			t.Errorf("the failure had another result:\n%s", describeAll(c.store.View().Allocs("")))
		}
	})
}

func TestQueueLeavesTheQuotaOfARestartThatPreempts(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.quota("team", &berthv1.Quota{CpuMilli: 3000})
		c.startOn("n1", newJob("db", 1, 3000, in("team"), priority(80), stateful("", stopAfter(time.Second))))
		c.startOn("n2", newJob("low", 1, 3000, priority(20), onNode("n2")), newJob("queued", 2, 500, in("team"), priority(80), asBatch))
		c.setNode("n1", berthv1.Node_down)
		c.settle(outageWait + 5*time.Second)
		if c.runningOn("n2", "db") != 1 || c.runningOn("n2", "queued") != 0 {
			t.Errorf("the failure had another result:\n%s", describeAll(c.store.View().Allocs("")))
		}
	})
}

// The capacity that is set aside for an instance which waits for its fence is not free.
func TestCheckCountsPendingRestarts(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("db", 1, 3000, stateful("", stopAfter(time.Minute))))
		c.startOn("n2", newJob("web", 1, 2000))
		c.startOn("n3")
		c.setNode("n1", berthv1.Node_down)
		c.settle(time.Second)
		c.wantOutcome("web:no_capacity")(c.newCheck().Fail(t.Context(), nodeID("n2")))
		if h, err := c.newCheck().Headroom(t.Context(), newJob("unit", 1, 1000)); err != nil || h.Fits != 3 {
			t.Errorf("Headroom = %+v, %v", h, err)
		}
	})
}

func TestCheckKnowsPools(t *testing.T) {
	for _, tc := range []struct {
		pool          string
		fences        bool
		fails, drains string
	}{{"fast", true, "db>", "db>"}, {"fast", false, "db:needs_fence", "db>"}, {"", true, "db:local_data", "db:local_data"}} {
		withStorage(t, tc.fences, func(c *cluster, s *storage) {
			c.register(newJob("db", 1, 100, perInstance(tc.pool, 400)))
			c.settle(3 * time.Second)
			a := c.allocs("db")[0]
			if err := s.open(a); err != nil {
				t.Fatal(err)
			}
			check := c.newCheck()
			o, err := check.Fail(t.Context(), a.GetNodeId())
			if got := summarize(o, err); !strings.HasPrefix(got, tc.fails) || o.Survives() && o.Restarts[0].After != 30*time.Second {
				t.Errorf("%+v: a failure leads to %s: %+v", tc, got, o)
			}
			if got := summarize(check.Drain(t.Context(), a.GetNodeId())); !strings.HasPrefix(got, tc.drains) {
				t.Errorf("%+v: a drain leads to %s", tc, got)
			}
		})
	}
}

func TestCheckDrains(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		protected := func(j *berthv1.Job) { j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"} }
		c.startOn("n1", newJob("web", 1, 1000), newJob("batch", 1, 500, asBatch), newJob("kept", 1, 500, protected), newJob("pinned", 1, 500, protected, onNode("n1")))
		c.startOn("n2")
		check := c.newCheck()
		c.wantOutcome("(batch:policy) kept:policy pinned:no_match web>n2")(check.Apply(t.Context(), Hypothesis{Drain: []string{nodeID("n1")}}))
		c.wantOutcome("web:no_capacity")(check.Fail(t.Context(), nodeID("n2")))
		c.wantOutcome("")(check.Apply(t.Context(), Hypothesis{Wake: []string{nodeID("n1")}}))
		c.wantOutcome("web>n1")(check.Fail(t.Context(), nodeID("n2")))
	})
}

func TestDrainingTheLastPeerEndsTheMargin(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("web", 1, 1000), newJob("pinned", 1, 1000, onNode("n1")))
		c.startOn("n2")
		r, err := c.newCheck().Worsens(t.Context(), Hypothesis{Drain: []string{nodeID("n2")}}, true)
		if err != nil || len(r.Hosts) != 1 {
			t.Fatalf("Worsens = %+v, %v", r, err)
		}
		c.wantOutcome("pinned:no_match web:no_capacity")(r.Hosts[0].Outcome, nil)
	})
}

func TestCheckAppliesChanges(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("agent", 1, 500, system), newJob("web", 1, 3000), newJob("waits", 1, 3000))
		check := c.newCheck()
		rollback := check.Mark()
		c.wantOutcome("agent>n1-new1 waits>n1-new1")(check.Apply(t.Context(), Hypothesis{Add: []NewNodes{{Like: nodeID("n1"), Count: 1}}, Waiting: true}))
		c.wantOutcome("")(check.Apply(t.Context(), Hypothesis{Waiting: true}))
		c.wantOutcome("(agent:per_node) waits:no_capacity")(check.Fail(t.Context(), "new-000001"))
		c.wantOutcome("web>n1")(check.Apply(t.Context(), Hypothesis{Jobs: []*berthv1.Job{newJob("web", 1, 500)}}))
		c.wantOutcome("(agent:per_node) waits>n1")(check.Fail(t.Context(), "new-000001"))
		rollback()
		c.wantOutcome("waits:no_capacity")(check.Apply(t.Context(), Hypothesis{Waiting: true}))
		c.wantOutcome("urgent>n1 web:preempted")(check.Apply(t.Context(), Hypothesis{Jobs: []*berthv1.Job{newJob("urgent", 1, 3000, priority(90))}}))
		if _, err := check.Apply(t.Context(), Hypothesis{Add: []NewNodes{{Like: nodeID("n1"), Count: 1}}, Drain: []string{"gone"}}); !problem.Is(err, problem.NotFound) || len(check.Hosts()) != 1 {
			t.Errorf("an unknown node gives %v and leaves %d hosts", err, len(check.Hosts()))
		}
	})
}

func TestCheckMeasuresTheMargin(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("web", 1, 2000), newJob("pinned", 1, 1000, onNode("n1")))
		c.startOn("n2")
		c.startOn("n3")
		check := c.newCheck()
		// 9 cores are free. The loss of n2 or n3 leaves 8 cores, of which web and pinned use 3.
		if h, err := check.Headroom(t.Context(), newJob("unit", 1, 1000)); err != nil || h != (simulator.Headroom{Fits: 9, Surviving: 5}) {
			t.Errorf("Headroom = %+v, %v", h, err)
		}
		for count, worse := range map[uint32]bool{1: false, 4: true} {
			r, err := check.Worsens(t.Context(), Hypothesis{Jobs: []*berthv1.Job{newJob("more", count, 2000)}}, false)
			if err != nil || len(r.Change.Restarts) != int(count) || r.Checked != 3 || len(r.Hosts) > 0 != worse {
				t.Errorf("with %d instances, Worsens = %+v, %v", count, r, err)
			}
		}
		if len(check.Allocs()) != 2 {
			t.Errorf("the questions have left %d allocations", len(check.Allocs()))
		}
	})
}

func TestHeadroomIgnoresTheShortageOfAnotherPool(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1")
		c.startOn("n2")
		check, full := c.newCheck(), newJob("full", 2, 4000, func(j *berthv1.Job) { j.NodePool = "other" })
		change := Hypothesis{Jobs: []*berthv1.Job{full}}
		for _, name := range []string{"o1", "o2"} {
			n := proto.CloneOf(check.Hosts()[0])
			n.Id, n.Name, n.Pool = name, name, "other"
			change.Add = append(change.Add, NewNodes{Node: n})
		}
		c.wantOutcome("full>o1 full>o2")(check.Apply(t.Context(), change))
		if h, err := check.Headroom(t.Context(), newJob("unit", 1, 1000)); err != nil || h != (simulator.Headroom{Fits: 8, Surviving: 4}) {
			t.Errorf("Headroom = %+v, %v", h, err)
		}
	})
}

func TestCheckSkipsAHugeWaitingGang(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.startOn("n1", newJob("huge", maxQueuedInstances+1, 3000, asGang), newJob("waits", 1, 5000))
		c.wantOutcome("waits:no_match")(c.newCheck().Apply(t.Context(), Hypothesis{Waiting: true}))
	})
}
