package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// swapNode adds a node whose driver supports standby.
func (c *cluster) swapNode(name string, milli, memory, swap uint64) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}})
	c.node(name, milli, memory, func(n *berthv1.Node) {
		n.Drivers[0].Capabilities, n.Hardware.SwapMib = []string{"update", "standby"}, swap
	})
}

func withStandby(j *berthv1.Job, n uint32) *berthv1.Job {
	j.Groups[0].Scaling = &berthv1.Scaling{Max: 100, Standby: n}
	return j
}

// roles formats a job's wanted allocations as "0:n1:400 1:n1:standby:40", with their memory.
func (c *cluster) roles(name string) string {
	var parts []string
	for _, a := range c.allocs(name) {
		if !a.Wanted() || a.Terminal() {
			continue
		}
		role := ""
		if a.GetStandby() {
			role = "standby:"
		}
		parts = append(parts, fmt.Sprintf("%d:%s:%s%d", a.GetIndex(), a.GetNodeName(), role, a.GetAssignment().GetTasks()[0].GetCells()[0].GetMemoryMib()))
	}
	return strings.Join(parts, " ")
}

func (c *cluster) wantRoles(name, want string) {
	c.t.Helper()
	c.settle(time.Second)
	if got := c.roles(name); got != want || c.refused > 0 {
		c.t.Fatalf("got %q, want %q; %d grants refused\n%s", got, want, c.refused, c.describe(name))
	}
}

func TestStandbyScalesWithoutRestarts(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 2000, 4000)
		c.register(withStandby(sized("web", 1, 1000, 400), 2))
		c.wantRoles("web", "0:n1:400 1:n1:standby:40 2:n1:standby:40")
		if got := c.allocs("web")[1].GetAssignment(); got.GetTasks()[0].GetCells()[0].GetCpuMilli() != 50 || got.GetStandby().GetSwapMib() != 360 {
			t.Errorf("standby grant: %v", got)
		}
		c.register(withStandby(sized("web", 3, 1000, 400), 0))
		c.wantRoles("web", "0:n1:400 1:n1:400 2:n1:400")
		c.register(withStandby(sized("web", 0, 1000, 400), 2))
		c.wantRoles("web", "0:n1:standby:40 1:n1:standby:40")
		c.wantStatus("web", berthv1.Job_running)
		c.register(withStandby(sized("web", 1, 1000, 400), 1))
		c.wantRoles("web", "0:n1:400 1:n1:standby:40")
		c.register(withStandby(sized("web", 0, 1000, 400), 0))
		c.wantRoles("web", "")
		c.wantStatus("web", berthv1.Job_running)
		if n := len(c.allocs("web")); n != 3 {
			t.Errorf("%d allocations were created:\n%s", n, c.describe("web"))
		}
	})
}

// Instances start in waves, and swap is never promised twice.
func TestStandbyIsLimitedBySwap(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 1000, 1100)
		c.register(withStandby(sized("web", 0, 100, 400), 6))
		c.wantRoles("web", "0:n1:standby:40 1:n1:standby:40 2:n1:standby:40 3:n1:standby:400 4:n1:standby:400")
		if why := c.allocs("web")[3].GetAssignment().GetStandby().GetMemoryKeptReason(); !strings.Contains(why, "swap is reserved") {
			t.Errorf("reason: %q", why)
		}
	})
}

func TestStandbyWithoutSwapOrDriverSupport(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("old", 8000, 8000, canResize)
		eval := c.register(withStandby(sized("web", 0, 100, 400), 1))
		c.wantRoles("web", "")
		if x := c.wantEval(eval, berthv1.Evaluation_blocked).GetGroups()[0].GetExplanation(); !strings.Contains(x.String(), "does not support standby") {
			t.Errorf("explanation: %v", x)
		}
		c.swapNode("n1", 8000, 1000, 0)
		c.wantRoles("web", "0:n1:standby:400")
		if why := c.allocs("web")[0].GetAssignment().GetStandby().GetMemoryKeptReason(); why != "the node has no swap" {
			t.Errorf("reason: %q", why)
		}
	})
}

func TestStandbyReleasesExclusiveCores(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 3000, 2000, 4000)
		pinned := func(name string, count, standby uint32) *berthv1.Job {
			j := withStandby(sized(name, count, 0, 400), standby)
			j.Groups[0].Tasks[0].Resources.Cores = 1
			return j
		}
		cpus := func(name string) string {
			return c.allocs(name)[0].GetAssignment().GetTasks()[0].GetCells()[0].GetCpus()
		}
		c.register(pinned("web", 0, 1))
		c.wantRoles("web", "0:n1:standby:40")
		c.register(pinned("other", 1, 0))
		c.wantRoles("other", "0:n1:400")
		if had := c.allocs("web")[0].GetAssignment().ActiveTasks()[0].GetCells()[0].GetCpus(); cpus("web") != "" || cpus("other") != had {
			t.Fatalf("the standby instance had %q and has %q; the other job has %q", had, cpus("web"), cpus("other"))
		}
		c.register(pinned("web", 1, 0))
		c.wantRoles("web", "0:n1:400")
		if cpus("web") == "" || cpus("web") == cpus("other") || len(c.allocs("web")) != 1 {
			t.Errorf("woken with %q next to %q:\n%s", cpus("web"), cpus("other"), c.describe("web"))
		}
	})
}

func TestWakeOnAFullNode(t *testing.T) {
	setup := func(c *cluster, otherPriority uint32) {
		c.swapNode("n1", 8000, 1000, 4000)
		web := withStandby(sized("web", 0, 100, 600), 1)
		c.register(web)
		c.wantRoles("web", "0:n1:standby:60")
		other := sized("other", 1, 100, 800)
		other.Priority = otherPriority
		c.register(other)
		c.wantRoles("other", "0:n1:800")
	}
	t.Run("preempts", func(t *testing.T) {
		withLoop(t, func(c *cluster) {
			setup(c, 10)
			c.register(withStandby(sized("web", 1, 100, 600), 0))
			c.wantRoles("web", "0:n1:600")
			if len(c.allocs("web")) != 1 || len(c.evicted("other")) != 1 {
				t.Errorf("%s%s", c.describe("web"), c.describe("other"))
			}
		})
	})
	t.Run("waits, then starts elsewhere", func(t *testing.T) {
		withLoop(t, func(c *cluster) {
			setup(c, 50)
			c.register(withStandby(sized("web", 1, 100, 600), 0))
			c.wantRoles("web", "0:n1:standby:60")
			c.swapNode("n2", 8000, 1000, 0)
			c.wantRoles("web", "0:n2:600")
			if got := c.describe("web"); !strings.Contains(got, "no capacity to wake") {
				t.Errorf("%s", got)
			}
		})
	})
	t.Run("evicts its own standby instances", func(t *testing.T) {
		withLoop(t, func(c *cluster) {
			c.swapNode("n1", 8000, 1300, 8000)
			c.register(withStandby(sized("web", 0, 100, 600), 4))
			c.wantRoles("web", "0:n1:standby:60 1:n1:standby:60 2:n1:standby:60 3:n1:standby:60")
			c.register(withStandby(sized("web", 2, 100, 600), 2))
			c.settle(time.Second)
			if got := c.roles("web"); !strings.HasPrefix(got, "0:n1:600 1:n1:600 ") || len(c.evicted("web")) != 1 || len(c.allocs("web")) != 4 {
				t.Errorf("%s\n%s", got, c.describe("web"))
			}
		})
	})
}

func TestStandbyIsTheCheapestVictim(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 1000, 0)
		low := sized("low", 1, 100, 400)
		low.Priority = 10
		c.register(low)
		c.register(withStandby(sized("web", 0, 100, 400), 1))
		c.wantRoles("web", "0:n1:standby:400")
		c.register(sized("peer", 1, 100, 400))
		c.wantRoles("peer", "0:n1:400")
		c.wantRoles("web", "") // and its replacement preempts nothing
		c.wantRoles("low", "0:n1:400")
	})
}

func TestStandbyStandsIn(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 2000, 4000)
		web := withStandby(sized("web", 1, 100, 400), 1)
		web.Groups[0].Services = []*berthv1.Service{{Name: "web"}}
		web.Groups[0].Reschedule = &berthv1.ReschedulePolicy{Delay: durationpb.New(time.Minute)}
		c.register(web)
		c.wantRoles("web", "0:n1:400 1:n1:standby:40")
		active, spare := c.allocs("web")[0].GetId(), c.allocs("web")[1].GetId()
		report := func(id string, ready bool) {
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Updates: []*berthv1.AllocStatusUpdate{
				{AllocId: id, Status: berthv1.Alloc_running, HasServices: true, Services: []*berthv1.ServiceInstance{{Service: "web", Ready: ready}}}}}}})
		}
		wantSpare := func(ready bool) {
			t.Helper()
			for i := range c.store.View().ServicesOfAlloc(spare) {
				if i.GetReady() == ready && i.GetStandby() != ready && i.GetPassing() != ready {
					return
				}
			}
			t.Errorf("the service instance of the spare is not ready=%v", ready)
		}
		report(spare, true)
		wantSpare(false)
		report(active, false)
		c.wantRoles("web", "0:n1:400 1:n1:400")
		wantSpare(true)
		report(active, true)
		c.wantRoles("web", "0:n1:400 1:n1:standby:40")
		c.report(berthv1.Alloc_failed, active)
		c.wantRoles("web", "1:n1:400")
		pass(time.Minute)
		c.wantRoles("web", "0:n1:400 1:n1:standby:40")
	})
}

func TestRolloutWithStandby(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 8000, 8000)
		versions := func() (all string) {
			for _, a := range c.allocs("web") {
				if a.Wanted() {
					all += fmt.Sprint(a.GetJobVersion())
				}
			}
			return all
		}
		c.register(withStandby(rollingJob("web", 2, "a"), 2))
		c.roll("web", 5*time.Second)
		c.register(withStandby(rollingJob("web", 2, "b"), 2))
		c.roll("web", 10*time.Second)
		c.wantDeployment("web", 2, berthv1.Deployment_successful)
		c.wantRoles("web", "0:n1:64 1:n1:64 2:n1:standby:7 3:n1:standby:7")
		if got := versions(); got != "2222" {
			t.Errorf("versions %s", got)
		}
		c.register(withStandby(rollingJob("web", 2, "broken"), 2))
		c.roll("web", 30*time.Second)
		if got := versions(); got != "3222" {
			t.Errorf("versions %s during a broken rollout", got)
		}
		c.roll("web", time.Minute)
		c.wantDeployment("web", 4, berthv1.Deployment_successful)

		// An idle service still has to prove a version.
		c.register(withStandby(rollingJob("web", 0, "broken"), 2))
		c.roll("web", 30*time.Second)
		c.wantDeployment("web", 5, berthv1.Deployment_running)
		if got := versions(); got != "54" {
			t.Errorf("versions %s during a broken rollout of an idle service", got)
		}
	})
}

// Standby instances that fit nowhere hold up neither a rollout nor a drain.
func TestUnplacedStandbyBlocksNothing(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.swapNode("n1", 8000, 130, 0)
		for version, env := range []string{"a", "b"} {
			c.register(withStandby(rollingJob("web", 1, env), 3))
			c.roll("web", 10*time.Second)
			c.wantDeployment("web", uint64(version+1), berthv1.Deployment_successful)
		}
		c.swapNode("n2", 8000, 70, 0)
		c.roll("web", 5*time.Second)
		c.drain("n1", time.Hour)
		c.roll("web", 10*time.Second)
		c.wantDrained("n1", true)
		c.wantRoles("web", "0:n2:64")
	})
}
