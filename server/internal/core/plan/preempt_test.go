package plan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/fsm"
)

func priority(p uint32) func(*berthv1.Job) {
	return func(j *berthv1.Job) { j.Priority = p }
}

// pass runs the loop for d without the agents.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (c *cluster) evicted(name string) (out []*berthv1.Alloc) {
	for _, a := range c.allocs(name) {
		if a.GetDesired() == berthv1.Alloc_evict {
			out = append(out, a)
		}
	}
	return out
}

// evaluate requests an evaluation of a job.
func (c *cluster) evaluate(name string) string {
	id := c.id("eval")
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_EvaluationsCreated{EvaluationsCreated: &berthv1.EvaluationsCreated{
		Evaluations: []*berthv1.Evaluation{{Id: id, Namespace: "default", Job: name}}}}})
	return id
}

func TestLowPriorityIsPreempted(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.register(newJob("low", 4, 1000, priority(20)))
		c.settle(time.Second)
		c.wantRunning("low", 4)
		groups, err := DryRun(c.store.View(), newJob("high", 1, 2000, priority(70)), time.Now())
		if err != nil || len(groups[0].GetPreemptions()) != 2 || groups[0].GetPreemptions()[0].GetJob() != "low" {
			t.Errorf("planned: %v, %v", groups, err)
		}
		eval := c.register(newJob("high", 1, 2000, priority(70)))
		pass(time.Second)
		c.wantRunning("high", 0)
		if n := len(c.allocs("high")); n != 0 {
			t.Fatalf("placed before its victims exited:\n%s", c.describe("high"))
		}
		victims := c.evicted("low")
		if len(victims) != 2 || victims[0].GetPreemptedBy() != "default/high/g" || !strings.Contains(victims[0].GetDesiredReason(), "default/high/g (priority 70)") {
			t.Fatalf("victims:\n%s", c.describe("low"))
		}
		e := c.wantEval(eval, berthv1.Evaluation_blocked)
		if !strings.Contains(e.GetStatusReason(), "wait for 2 allocations to exit") || len(e.GetGroups()[0].GetPreemptions()) != 2 {
			t.Errorf("evaluation: %v", e)
		}
		// Repeated evaluations choose no further victims.
		for range 5 {
			c.evaluate("high")
			pass(100 * time.Millisecond)
		}
		if n := len(c.evicted("low")); n != 2 {
			t.Fatalf("%d victims after more evaluations:\n%s", n, c.describe("low"))
		}
		// Capacity freed by the first victim is not given to another job.
		c.report(berthv1.Alloc_complete, victims[0].GetId())
		if groups, err = c.loop.DryRun(c.t.Context(), newJob("late", 1, 1000, priority(20))); err != nil || groups[0].GetPlaced() != 0 {
			t.Errorf("planned: %v, %v", groups, err)
		}
		c.register(newJob("late", 1, 1000, priority(20)))
		pass(time.Second)
		if len(c.allocs("late")) != 0 || len(c.allocs("high")) != 0 {
			t.Fatalf("the freed capacity went to another job:\n%s%s", c.describe("late"), c.describe("high"))
		}
		c.report(berthv1.Alloc_complete, victims[1].GetId())
		c.settle(2 * time.Second)
		c.wantRunning("high", 1)
		c.wantRunning("low", 2)
		c.wantEval(c.store.View().Evaluation(eval).GetId(), berthv1.Evaluation_superseded)
		if len(c.loop.claims) != 0 {
			t.Errorf("claims are left: %v", c.loop.claims)
		}
		// When it stops, the others are placed again, oldest first.
		c.stop("high", false)
		c.settle(2 * time.Second)
		c.wantRunning("low", 4)
		c.wantRunning("late", 0)
	})
}

func TestPreemptionLimits(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.register(newJob("low", 4, 1000, priority(20), func(j *berthv1.Job) {
			j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "25%"}
		}))
		c.settle(time.Second)
		no := false
		c.register(newJob("meek", 1, 1000, priority(70), func(j *berthv1.Job) { j.Preempt = &no }))
		c.register(newJob("same", 1, 1000, priority(20)))
		c.register(newJob("big", 1, 2000, priority(70)))
		c.settle(time.Second)
		if n := len(c.evicted("low")); n != 0 {
			t.Fatalf("%d victims, though the budget is one at a time:\n%s", n, c.describe("low"))
		}
		c.stop("meek", false)
		c.stop("same", false)
		c.stop("big", false)
		c.register(newJob("small", 1, 1000, priority(70)))
		c.settle(2 * time.Second)
		c.wantRunning("small", 1)
		c.wantRunning("low", 3)
		c.register(newJob("next", 1, 1000, priority(70)))
		c.settle(2 * time.Second)
		c.wantRunning("next", 0)
		if n := len(c.evicted("low")); n != 1 {
			t.Fatalf("the disruption budget was exceeded:\n%s", c.describe("low"))
		}
		// The missing instance is back, so another may be preempted. The job may not use the new
		// node.
		c.register(newJob("next", 1, 1000, priority(70), func(j *berthv1.Job) {
			j.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Value: "n1"}}
		}))
		c.node("n2", 1000, 4000)
		c.settle(2 * time.Second)
		c.wantRunning("next", 1)
		if n := len(c.evicted("low")); n != 2 {
			t.Fatalf("victims:\n%s", c.describe("low"))
		}
	})
}

func TestDisruptionBudgetChangesInPlace(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.register(newJob("low", 2, 1000, priority(20)))
		c.settle(time.Second)
		c.register(newJob("low", 2, 1000, priority(20), func(j *berthv1.Job) {
			j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"}
			j.Groups[0].Tolerations = []*berthv1.Toleration{{Key: "k", Operator: "exists"}}
		}))
		c.settle(time.Second)
		if all := c.allocs("low"); len(all) != 2 || all[0].GetJobVersion() != 2 || !all[0].Wanted() {
			t.Fatalf("replaced:\n%s", c.describe("low"))
		}
		c.register(newJob("high", 1, 4000, priority(70)))
		c.settle(time.Second)
		if n := len(c.evicted("low")); n != 0 {
			t.Errorf("%d preempted, want 0", n)
		}
	})
}

func TestPreemptionIsConfigured(t *testing.T) {
	withLoop(t, func(c *cluster) {
		set := func(off bool) {
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_SchedulerConfigSet{SchedulerConfigSet: &berthv1.SchedulerConfig{NoPreemption: off}}})
		}
		set(true)
		c.node("n1", 4000, 4000)
		c.register(newJob("low", 4, 1000, priority(20)))
		c.settle(time.Second)
		c.register(newJob("high", 1, 1000, priority(70)))
		c.settle(time.Second)
		c.wantRunning("low", 4)
		set(false)
		c.settle(time.Second)
		c.wantRunning("high", 1)
		c.wantRunning("low", 3)
	})
}

func TestGangPreemptsAllOrNothing(t *testing.T) {
	withLoop(t, func(c *cluster) {
		for i := range 3 {
			c.node(fmt.Sprint("n", i), 4000, 4000)
		}
		c.register(newJob("top", 1, 3000, priority(90)))
		c.settle(time.Second) // otherwise it would preempt two of the others
		c.register(newJob("low", 9, 1000, priority(20)))
		c.settle(time.Second)
		gang := func(n uint32) *berthv1.Job {
			return newJob("gang", n, 4000, priority(70), func(j *berthv1.Job) { j.Groups[0].Gang = true })
		}
		c.register(gang(3))
		c.settle(2 * time.Second)
		if len(c.evicted("low")) != 0 || len(c.allocs("gang")) != 0 {
			t.Fatalf("a gang that cannot fit preempted allocations:\n%s%s", c.describe("low"), c.describe("gang"))
		}
		c.register(gang(2))
		pass(time.Second)
		victims := c.evicted("low")
		if len(victims) != 8 || len(c.allocs("gang")) != 0 {
			t.Fatalf("victims:\n%s%s", c.describe("low"), c.describe("gang"))
		}
		c.report(berthv1.Alloc_complete, victims[0].GetId())
		pass(time.Second)
		c.register(newJob("small", 1, 100, priority(20)))
		c.settle(3 * time.Second)
		c.wantRunning("gang", 2)
		c.wantRunning("top", 1)
		if n := len(c.evicted("low")); n != 8 {
			t.Fatalf("%d victims:\n%s", n, c.describe("low"))
		}
	})
}

func TestGangOverGroups(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		two := func(milli uint32) *berthv1.Job {
			return newJob("pair", 2, milli, func(j *berthv1.Job) {
				other := proto.Clone(j.Groups[0]).(*berthv1.Group)
				other.Name = "h"
				j.Gang, j.Groups = true, append(j.Groups, other)
			})
		}
		eval := c.register(two(1500))
		c.settle(time.Second)
		if n := len(c.allocs("pair")); n != 0 {
			t.Fatalf("a part of a gang was placed:\n%s", c.describe("pair"))
		}
		e := c.wantEval(eval, berthv1.Evaluation_blocked)
		if e.GetGroups()[0].GetExplanation() == nil || e.GetGroups()[1].GetExplanation() == nil || e.GetGroups()[0].GetPlaced() != 0 {
			t.Errorf("%v", e.GetGroups())
		}
		c.node("n2", 4000, 4000)
		c.settle(time.Second)
		c.wantRunning("pair", 4)
		c.wantEval(eval, berthv1.Evaluation_complete)
	})
}

func TestSystemJobPreempts(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.node("n2", 4000, 4000)
		c.register(newJob("low", 8, 1000, priority(20)))
		c.settle(time.Second)
		c.register(newJob("sys", 1, 1000, priority(70), func(j *berthv1.Job) { j.Type = berthv1.Job_system }))
		c.settle(2 * time.Second)
		c.wantRunning("sys", 2)
		c.wantRunning("low", 6)
		if n := len(c.evicted("low")); n != 2 {
			t.Errorf("%d victims", n)
		}
	})
}

// After a leader change at any point, the new leader continues with the same victims.
func TestPreemptionSurvivesLeaderChange(t *testing.T) {
	for after := range 12 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			stop := c.lead()
			defer func() { stop() }()
			for i := range 2 {
				c.node(fmt.Sprint("n", i), 4000, 4000)
			}
			c.register(newJob("low", 8, 1000, priority(20)))
			c.settle(time.Second)
			c.register(newJob("high", 2, 3000, priority(70)))
			c.register(newJob("thief", 8, 500, priority(20)))
			changed := false
			for step := range 40 {
				if step == after {
					stop()
					stop, changed = c.lead(), true
				}
				pass(10 * time.Millisecond)
				if victims := c.evicted("low"); step%3 == 2 && len(victims) > 0 {
					for _, v := range victims { // they exit one at a time
						if !v.Ended() {
							c.report(berthv1.Alloc_complete, v.GetId())
							break
						}
					}
				}
				for _, a := range c.allocs("thief") {
					if high := len(c.allocs("high")); high < 2 && len(c.evicted("low")) >= 6 {
						t.Fatalf("after %d: %s was placed before high:\n%s", after, a.Name(), c.describe("high"))
					}
				}
			}
			c.settle(2 * time.Second)
			c.wantRunning("high", 2)
			if n := len(c.evicted("low")); n > 8 || n < 6 || !changed {
				t.Errorf("after %d: %d victims\n%s", after, n, c.describe("low"))
			}
			byHigh := 0
			for _, a := range c.evicted("low") {
				if a.GetPreemptedBy() == "default/high/g" {
					byHigh++
				}
			}
			if byHigh != 6 {
				t.Errorf("after %d: %d victims of high, 6 are enough\n%s", after, byHigh, c.describe("low"))
			}
		})
	}
}

// Unrelated changes do not trigger evaluations of a blocked job.
func TestUnrelatedChangesCauseNoEvaluations(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.node("gpu", 4000, 4000, func(n *berthv1.Node) { n.Pool = "gpus" })
		c.register(newJob("full", 4, 1000))
		c.register(newJob("gpus", 8, 500, func(j *berthv1.Job) { j.NodePool = "gpus" }))
		c.settle(time.Second)
		for i := range 20 {
			c.register(newJob(fmt.Sprint("waits", i), 1, 4000))
		}
		c.settle(time.Second)
		before := c.loop.Stats()
		if before.Blocked != 20 {
			t.Fatalf("%d jobs wait", before.Blocked)
		}
		for i, a := range c.allocs("gpus") { // frees capacity on a node that they cannot use
			if i < 4 {
				c.report(berthv1.Alloc_complete, a.GetId())
			}
		}
		c.report(berthv1.Alloc_complete, c.allocs("full")[0].GetId()) // too little for any
		pass(time.Minute)
		evaluations := int(c.loop.Stats().Looks - before.Looks)
		if evaluations > 10 { // for the jobs whose instances exited
			t.Errorf("%d evaluations", evaluations)
		}
		before = c.loop.Stats()
		c.node("gpu", 4000, 4000, func(n *berthv1.Node) { n.Pool, n.Meta = "gpus", map[string]string{"a": "b"} })
		pass(10 * time.Minute)
		if now := c.loop.Stats(); now.Looks != before.Looks {
			t.Errorf("%d evaluations for an unsuitable node", now.Looks-before.Looks)
		}
		// Capacity for one job wakes one job.
		before = c.loop.Stats()
		c.node("n2", 4000, 4000)
		pass(time.Second)
		if now := c.loop.Stats(); now.Looks-before.Looks > 2 || now.Blocked != 19 {
			t.Errorf("%d evaluations, %d blocked", now.Looks-before.Looks, now.Blocked)
		}
		if len(c.allocs("waits0")) != 1 {
			t.Errorf("the oldest job was not placed")
		}
	})
}

// The queue is ordered by priority, then by waiting time.
func TestQueueIsInOrder(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		no := false
		c.register(newJob("full", 1, 1000, priority(99)))
		c.settle(time.Second)
		for _, name := range []string{"c50", "a50", "b90", "d10"} {
			var p uint32
			_, _ = fmt.Sscanf(name[1:], "%d", &p)
			c.register(newJob(name, 1, 1000, priority(p), func(j *berthv1.Job) { j.Preempt = &no }))
			pass(100 * time.Millisecond)
		}
		last := "full"
		for _, want := range []string{"b90", "c50", "a50", "d10"} {
			c.stop(last, false)
			c.settle(time.Second)
			c.wantRunning(want, 1)
			last = want
		}
	})
}

// Jobs of the same shape wait in one class of the queue, which is tested with the first job's group.
func TestLoweringPriorityWakesJobOfSameShape(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.register(newJob("first", 2, 3000, priority(40)))
		c.settle(time.Second)
		c.register(newJob("second", 1, 3000, priority(40)))
		c.settle(time.Second)
		c.wantRunning("first", 1)
		c.register(newJob("first", 2, 3000, priority(10)))
		c.settle(3 * time.Second)
		c.wantRunning("second", 1)
		c.wantRunning("first", 0)
	})
}

// After any sequence of events, no blocked job would fit.
func TestNoBlockedJobWouldFit(t *testing.T) {
	seeds := uint64(3)
	if suite.Quick() {
		seeds = 2
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) { runCrowded(t, rand.New(rand.NewPCG(seed, 7))) })
	}
}

func runCrowded(t *testing.T, r *rand.Rand) {
	c := newCluster(t)
	stop := c.lead()
	defer func() { stop() }()
	for i := range 4 {
		c.node(fmt.Sprint("n", i), 4000, 4000)
	}
	for range 120 {
		name := fmt.Sprint("job", r.IntN(10))
		switch r.IntN(8) {
		case 0, 1, 2:
			c.register(newJob(name, uint32(1+r.IntN(5)), uint32(500*(1+r.IntN(6))), priority(uint32(10*(1+r.IntN(4)))), func(j *berthv1.Job) {
				j.Groups[0].Gang = r.IntN(4) == 0
				if r.IntN(3) == 0 {
					j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: fmt.Sprint(r.IntN(3))}
				}
				if r.IntN(4) == 0 {
					j.Groups[0].Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
				}
				if no := false; r.IntN(4) == 0 {
					j.Preempt = &no
				}
			}))
		case 3:
			if c.job(name) != nil {
				c.stop(name, false)
			}
		case 4:
			c.setNode(fmt.Sprint("n", r.IntN(4)), berthv1.Node_down)
		case 5:
			c.node(fmt.Sprint("n", r.IntN(4)), 4000, 4000, func(n *berthv1.Node) { n.Meta = map[string]string{"a": fmt.Sprint(r.IntN(3))} })
		case 6:
			for a := range c.store.View().Allocs("") {
				if a.GetStatus() == berthv1.Alloc_running && r.IntN(6) == 0 {
					c.report(berthv1.Alloc_complete, a.GetId())
				}
			}
		case 7:
			if r.IntN(4) == 0 {
				stop()
				stop = c.lead()
			}
		}
		c.settle(time.Duration(r.IntN(500)) * time.Millisecond)
		if r.IntN(4) == 0 {
			c.settle(3 * time.Second)
			requireNoneWouldFit(t, c)
		}
	}
	c.settle(5 * time.Second)
	requireNoneWouldFit(t, c)
	if c.refused != 0 {
		t.Errorf("%d placements refused", c.refused)
	}
}

// requireNoneWouldFit dry-runs every blocked job. None may fit, or need victims that are not already
// stopping.
func requireNoneWouldFit(t *testing.T, c *cluster) {
	t.Helper()
	// Wait until nothing is starting or stopping, and no timer has just caused a plan that is still in flight.
	for active := true; active; active = c.agents() || c.loop.stats.inFlight.Load() > 0 {
		pass(500 * time.Millisecond)
		c.queue() // updates the head of the queue, as the dry runs would
		pass(500 * time.Millisecond)
	}
	view := c.store.View()
	for j := range view.Jobs("", "") {
		if j.GetStopped() {
			continue
		}
		blocked := slices.ContainsFunc(slices.Collect(view.EvaluationsByJob(j.GetNamespace(), j.GetName())),
			func(e *berthv1.Evaluation) bool { return e.GetStatus() == berthv1.Evaluation_blocked })
		if !blocked {
			continue
		}
		groups, err := c.loop.DryRun(c.t.Context(), j)
		if err != nil {
			t.Fatal(err)
		}
		if g := groups[0]; g.GetPlaced() > 0 || len(g.GetPreemptions()) > 0 {
			t.Fatalf("%s is blocked, but %d of %d would fit, preempting %v\n%s%s", j.GetName(), g.GetPlaced(), g.GetWanted(), g.GetPreemptions(),
				c.describe(j.GetName()), describeAll(view.Allocs("")))
		}
	}
	for _, err := range fsm.Audit(view) {
		t.Fatal(err)
	}
}

func describeAll(allocs func(func(*berthv1.Alloc) bool)) string {
	var b strings.Builder
	for a := range allocs {
		if !a.Ended() {
			fmt.Fprintf(&b, "%s on %s: %s, %s, %d milli\n", a.GetNamespace()+"/"+a.Name(), a.GetNodeName(), a.GetDesired(), a.GetStatus(),
				scheduler.HolderOf(a, 0).Milli())
		}
	}
	return b.String()
}

// A gang that spans several entries is committed whole or not at all, whichever entry is lost.
func TestLargeGangCommitsAtomically(t *testing.T) {
	const size = 1200
	for _, lost := range []string{"nothing", "an entry", "the leader"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			stop := c.lead()
			defer func() { stop() }()
			c.node("n1", 64_000, 1<<20)
			c.settle(time.Second)
			var stagedGang atomic.Int64
			c.mu.Lock()
			c.fail = func(e *berthv1.LogEntry) error {
				if e.GetPlan().GetGang() != "" && stagedGang.Add(1) == 2 && lost != "nothing" {
					return errors.New("lost")
				}
				return nil
			}
			c.mu.Unlock()
			c.register(newJob("gang", size, 10, func(j *berthv1.Job) {
				g := j.Groups[0]
				g.Gang = true
				for i := range 7 { // every instance has a grant of its own, which also has the rendezvous port
					g.Network = &berthv1.Network{Ports: append(g.GetNetwork().GetPorts(), &berthv1.Port{Name: fmt.Sprint("port-", i)})}
				}
			}))
			for range 30 {
				pass(10 * time.Millisecond)
				if n := len(c.allocs("gang")); n != 0 && n != size {
					t.Fatalf("%s lost: %d of %d gang members were committed", lost, n, size)
				}
				if lost == "the leader" && stagedGang.Load() == 2 {
					stop()
					stop = c.lead()
				}
			}
			c.settle(3 * time.Second)
			c.wantRunning("gang", size)
			for g := range c.store.View().StagedGangs() {
				t.Errorf("%s is still staged", g.GetGang())
			}
			if n := stagedGang.Load(); n < 2 {
				t.Errorf("%d parts: the test needs several", n)
			}
		})
	}
}
