package plan

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// turn gives the job "day" or "night" the turn in a time share of the two, as the controller does.
func (c *cluster) turn(side string) {
	c.t.Helper()
	ref := &berthv1.ResourceRef{Kind: "time_share", Namespace: "default", Name: "office"}
	if c.store.View().Resource(ref) == nil {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 5}}})
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
			Ref: ref, Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: &structpb.Struct{}}},
		}}})
	}
	cmd := &berthv1.TimeShareChanged{
		Namespace: "default", Name: "office", SpecRevision: c.store.View().Resource(ref).GetSpecRevision(), Jobs: []string{"day", "night"},
		Turn: &berthv1.TimeShareTurn{Side: side, Sequence: c.store.Revision()},
	}
	for _, name := range cmd.GetJobs() {
		job := c.job(name)
		cmd.Members = append(cmd.Members, &berthv1.TimeShareChanged_Member{Job: name, JobId: job.GetCreateRevision(), Group: job.GetGroups()[0].GetName(), Side: name})
	}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_TimeShareChanged{TimeShareChanged: cmd}})
}

func (c *cluster) wantSides(day, night string) {
	c.t.Helper()
	c.wantRoles("day", day)
	c.wantRoles("night", night)
}

// startSides runs one instance of each side, and gives day the turn.
func (c *cluster) startSides(day, night uint64) {
	c.register(sized("day", 1, 1500, day))
	c.settle(time.Second)
	c.register(sized("night", 1, 1500, night))
	c.turn("day")
}

// The node holds one side. A queued job gets neither the capacity that changes hands nor what the larger side
// needs for its next turn, and cannot preempt the side on standby.
func TestTimeShareKeepsItsCapacity(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 2000, 1000, 4000)
		c.startSides(800, 500)
		c.wantSides("0:n1:800", "0:n1:standby:50")
		c.register(sized("other", 1, 10, 200))
		for range 3 {
			c.turn("night")
			c.wantSides("0:n1:standby:350", "0:n1:500")
			c.turn("day")
			c.wantSides("0:n1:800", "0:n1:standby:50")
		}
		if len(c.allocs("day")) != 1 || len(c.allocs("night")) != 1 || len(c.allocs("other")) != 0 {
			t.Errorf("%s%s%s", c.describe("day"), c.describe("night"), c.describe("other"))
		}
	})
}

func TestTimeShareWithinQuotaOfOneSide(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 8000, 8000)
		c.quota("default", &berthv1.Quota{MemoryMib: 900})
		c.startSides(800, 800)
		c.wantSides("0:n1:800", "0:n1:standby:80")
		c.register(sized("other", 1, 10, 100))
		c.turn("night")
		c.wantSides("0:n1:standby:80", "0:n1:800")
		c.wantRoles("other", "")
	})
}

// The side in service stays there for as long as the other cannot be woken.
func TestTimeShareNeverStrandsBothSides(t *testing.T) {
	for name, obstruct := range map[string]func(c *cluster, on bool){
		"paused scheduler": func(c *cluster, on bool) {
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_SchedulerConfigSet{SchedulerConfigSet: &berthv1.SchedulerConfig{Paused: on}}})
		},
		"lowered quota": func(c *cluster, on bool) {
			c.quota("default", &berthv1.Quota{MemoryMib: map[bool]uint64{true: 500, false: 900}[on]})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLoop(t, func(c *cluster) {
				c.swapNode("n1", 2000, 1000, 4000)
				c.startSides(800, 800)
				c.wantSides("0:n1:800", "0:n1:standby:80")
				obstruct(c, true)
				c.turn("night")
				c.settle(time.Minute)
				c.wantSides("0:n1:800", "0:n1:standby:80")
				obstruct(c, false)
				c.settle(timeShareRetry)
				c.wantSides("0:n1:standby:80", "0:n1:800")
			})
		})
	}
}

// The failure check expects both sides back, and places them together as the loop then does.
func TestCheckPredictsTimeShares(t *testing.T) {
	for name, tc := range map[string]struct {
		day, night, spare uint64
		want              string
	}{
		"room for one side":           {800, 800, 1000, "day>n2 night>n2"},
		"the larger side rests":       {500, 800, 1000, "day>n2 night>n2"},
		"no room for the next turn":   {500, 800, 700, "day>n2 night:no_match"},
		"no room for a standby grant": {800, 800, 850, "day>n2 night:no_capacity"},
	} {
		t.Run(name, func(t *testing.T) {
			withLoop(t, func(c *cluster) {
				c.swapNode("n1", 2000, 1000, 4000)
				c.startSides(tc.day, tc.night)
				c.settle(time.Second)
				c.swapNode("n2", 2000, tc.spare, 4000)
				check := c.newCheck()
				for range 2 { // the first failure is undone
					c.wantOutcome(tc.want)(check.Fail(t.Context(), nodeID("n1")))
				}
				c.setNode("n1", berthv1.Node_down)
				c.settle(10 * time.Minute)
				if c.on("n2", "day") != 1 || c.on("n2", "night") != strings.Count(tc.want, "night>n2") {
					t.Errorf("the failure had another result:\n%s%s", c.describe("day"), c.describe("night"))
				}
			})
		})
	}
}

func TestCheckKeepsANewVersionInItsTimeShare(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 2000, 1000, 4000)
		c.startSides(800, 500)
		c.wantSides("0:n1:800", "0:n1:standby:50")
		c.wantOutcome("night>n1")(c.newCheck().Apply(t.Context(), Hypothesis{Jobs: []*berthv1.Job{sized("night", 1, 1500, 700)}}))
	})
}

func TestTimeShareWithoutSwapSharesOnlyCPU(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 2000, 1000, 0)
		c.startSides(400, 400)
		c.wantSides("0:n1:400", "0:n1:standby:400")
		c.turn("night")
		c.wantSides("0:n1:standby:400", "0:n1:400")
	})
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 2000, 1000, 0)
		c.startSides(800, 800)
		c.wantSides("0:n1:800", "")
	})
}

func TestTimeShareExchangesExclusiveCores(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 3000, 1000, 4000)
		for _, name := range []string{"day", "night"} {
			j := sized(name, 1, 0, 400)
			j.Groups[0].Tasks[0].Resources.Cores = 2
			c.register(j)
			c.settle(time.Second)
		}
		c.turn("day")
		c.wantSides("0:n1:400", "0:n1:standby:40")
		c.turn("night")
		c.wantSides("0:n1:standby:40", "0:n1:400")
		if cpus := c.allocs("night")[0].GetAssignment().GetTasks()[0].GetCells()[0].GetCpus(); cpus == "" || len(c.allocs("night")) != 1 {
			t.Errorf("night has the CPUs %q:\n%s", cpus, c.describe("night"))
		}
	})
}

func released(j *berthv1.Job, release string) *berthv1.Job {
	j.Groups[0].Tasks[0].Env = map[string]string{"RELEASE": release}
	return j
}

func TestTimeShareRollsOutBothSidesInPlace(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 2000, 1000, 4000)
		c.startSides(500, 800)
		c.wantSides("0:n1:500", "0:n1:standby:350")
		next := released(sized("night", 1, 1500, 800), "2")
		next.InheritCounts(c.job("night"))
		if outcomes, err := DryRun(c.store.View(), next, time.Now()); err != nil || outcomes[0].GetPlaced() != 1 {
			t.Errorf("dry run: %v, %v", outcomes, err)
		}
		c.register(next)
		c.register(released(sized("day", 1, 1500, 500), "2"))
		c.settle(time.Second)
		c.wantSides("0:n1:500", "0:n1:standby:350")
		for _, name := range []string{"day", "night"} {
			if n := len(c.allocs(name)); n != 2 {
				t.Errorf("%s", c.describe(name))
			}
		}
	})
}

func TestTimeShareStaysTogether(t *testing.T) {
	for name, leave := range map[string]func(*cluster){
		"drain":   func(c *cluster) { c.drain("n1", 0) },
		"failure": func(c *cluster) { c.setNode("n1", berthv1.Node_down) },
	} {
		t.Run(name, func(t *testing.T) {
			withLoop(t, func(c *cluster) {
				c.swapNode("n1", 2000, 1000, 4000)
				c.startSides(800, 800)
				c.wantSides("0:n1:800", "0:n1:standby:80")
				c.swapNode("n2", 2000, 1000, 4000)
				leave(c)
				c.settle(10 * time.Minute)
				if day, night := c.roles("day"), c.roles("night"); c.running("day") < 1 || !strings.HasSuffix(day, "0:n2:800") || !strings.HasSuffix(night, "0:n2:standby:80") {
					t.Errorf("day %q, night %q", day, night)
				}
			})
		})
	}
	t.Run("separate nodes", func(t *testing.T) {
		withLoop(t, func(c *cluster) {
			c.swapNode("n1", 2000, 1000, 4000)
			c.register(sized("day", 1, 1500, 800))
			c.settle(time.Second)
			c.swapNode("n2", 2000, 1000, 4000)
			c.register(sized("night", 1, 1500, 800))
			c.wantRoles("night", "0:n2:800")
			c.turn("day")
			c.wantSides("0:n1:800", "0:n1:standby:80")
		})
	})
}

// Whatever the sizes, and although the leader changes in mid-switch and other work waits for every free MiB, each
// switch wakes the same allocations in place.
func TestTimeShareSwitchesAlwaysFit(t *testing.T) {
	for seed := range uint64(25) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng, c := rand.New(rand.NewPCG(seed, 0)), newCluster(t)
				stop := c.lead()
				defer func() { stop() }()
				nodes := 1 + rng.Uint32N(3)
				for i := range nodes {
					c.swapNode(fmt.Sprint("n", i), 2000, 1000, 4000)
				}
				sides := []string{"day", "night"}
				for _, name := range sides {
					perNode := 1 + rng.Uint32N(2)
					c.register(sized(name, 1+rng.Uint32N(nodes*perNode), (200+rng.Uint32N(1500))/perNode, (680+rng.Uint64N(170))/uint64(perNode)))
				}
				c.turn("day")
				c.settle(30 * time.Second)
				c.register(sized("other", 100, 10, 40))
				c.settle(time.Second)
				before := len(c.allocs("day")) + len(c.allocs("night"))
				for i := range 6 {
					active, resting := sides[1-i%2], sides[i%2]
					if c.turn(active); rng.IntN(2) == 0 {
						time.Sleep(time.Duration(rng.IntN(4)) * time.Millisecond)
						stop()
						stop = c.lead()
					}
					c.settle(time.Second)
					awake, asleep := c.countRoles(active, false), c.countRoles(resting, true)
					if awake != scheduler.GroupCount(c.job(active).GetGroups()[0]) || asleep != int(c.job(resting).GetGroups()[0].GetCount()) ||
						len(c.allocs("day"))+len(c.allocs("night")) != before || c.refused > 0 {
						t.Fatalf("turn %d of %s, %d grants refused:\n%v\n%s\n%v\n%s", i, active, c.refused,
							c.job("day").GetGroups(), c.roles("day"), c.job("night").GetGroups(), c.roles("night"))
					}
				}
			})
		})
	}
}

// countRoles counts the running instances of a job that are on standby, or in service.
func (c *cluster) countRoles(name string, standby bool) (n int) {
	for _, a := range c.allocs(name) {
		if a.Wanted() && a.GetStatus() == berthv1.Alloc_running && a.GetStandby() == standby && a.Reduced() == standby {
			n++
		}
	}
	return n
}
