package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

func (c *cluster) capPool(p *berthv1.NodePoolPolicy) {
	c.setPolicy(fleetkind.NodePool.Ref("", "default"), p)
}

// submitAs registers a job, and lets the loop handle it.
func (c *cluster) submitAs(name, user string, count, milli uint32, run time.Duration, modify ...func(*berthv1.Job)) {
	c.register(newJob(name, count, milli, append(modify, by(user), runsFor(run))...))
	c.runBatch(300 * time.Millisecond)
}

func TestCappedJobBlocksNobody(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.node("n1", 4000, 4000)
		c.quota("default", &berthv1.Quota{CpuMilli: 4000})
		c.submitAs("first", "ann", 1, 1000, 5*time.Second)
		c.setPolicy(securitykind.Limits.Ref("", "default"), &berthv1.Limits{MaxUserJobs: new(uint32(1))})
		c.submitAs("large", "ann", 4, 1000, time.Hour, asGang, priority(90))
		c.submitAs("other", "bob", 3, 1000, time.Second)
		c.wantQueue("large:user_limit")
		c.wantRunning("other", 3)
		c.runBatch(5 * time.Second)
		c.wantRunning("large", 4)
	})
}

func TestHoldEndsWhenItsUserReachesACap(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.node("n1", 4000, 4000)
		c.capPool(&berthv1.NodePoolPolicy{MaxUserJobs: 1})
		c.submitAs("first", "bob", 1, 1000, time.Hour)
		c.submitAs("large", "ann", 1, 4000, time.Hour)
		c.submitAs("small", "eve", 1, 1000, time.Hour)
		c.wantQueue("large:holding small:behind")
		c.submitAs("urgent", "ann", 1, 1000, time.Hour, priority(90))
		c.wantQueue("large:user_limit")
		c.wantRunning("small", 1)
	})
}

func TestCapSpansNamespacesAndFollowsChanges(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.namespace(&berthv1.Namespace{Name: "lab"})
		c.node("n1", 8000, 4000)
		c.capPool(&berthv1.NodePoolPolicy{MaxUserCpus: 3})
		c.submitAs("elsewhere", "ann", 1, 1000, time.Hour, in("lab"))
		c.submitAs("sweep", "ann", 6, 1000, time.Hour)
		for _, step := range [][2]int{{3, 2}, {1, 2}, {5, 4}, {0, 6}} {
			c.capPool(&berthv1.NodePoolPolicy{MaxUserCpus: uint32(step[0])})
			c.runBatch(time.Second)
			c.wantRunning("sweep", step[1])
		}
	})
}

func TestElementsOfASlurmArrayCountAsJobs(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.node("n1", 8000, 4000)
		c.capPool(&berthv1.NodePoolPolicy{MaxUserJobs: 2})
		c.submitAs("array", "ann", 3, 1000, 2*time.Second, func(j *berthv1.Job) {
			j.Slurm = &berthv1.SlurmJob{Id: 1, Options: &berthv1.SlurmOptions{Array: []uint32{0, 1, 2}}}
		})
		c.wantRunning("array", 2)
		c.wantQueue("array:user_limit")
		c.runBatch(2500 * time.Millisecond)
		c.wantRunning("array", 1)
	})
}

func TestPreemptionStaysWithinTheCap(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.node("n1", 6000, 4000)
		c.register(newJob("low", 6, 1000, priority(10)))
		c.capPool(&berthv1.NodePoolPolicy{MaxUserCpus: 2})
		c.runBatch(time.Second)
		for _, name := range []string{"a", "b"} {
			c.register(newJob(name, 5, 1000, by("ann"), runsFor(time.Hour)))
		}
		if c.runBatch(2 * time.Second); len(c.evicted("low")) != 2 || c.running("a")+c.running("b") != 2 {
			t.Error(describeAll(c.store.View().Allocs("")))
		}
	})
}

func TestJobThatBecomesABatchJobCounts(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.useNewestLevel()
		c.node("n1", 8000, 4000)
		c.capPool(&berthv1.NodePoolPolicy{MaxUserCpus: 2})
		c.register(newJob("changed", 1, 2000, by("ann")))
		c.runBatch(time.Second)
		c.submitAs("changed", "ann", 1, 2000, time.Hour)
		c.runBatch(time.Second)
		c.submitAs("next", "ann", 1, 1000, time.Hour)
		c.wantRunning("changed", 1)
		c.wantQueue("next:user_limit")
	})
}

// Under any stream of jobs, no user exceeds a cap, and every job finishes.
func TestEveryJobFinishesWithinTheCaps(t *testing.T) {
	for seed := range suite.Size(12, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runCapped(t, rand.New(rand.NewPCG(uint64(seed), 5))) })
		})
	}
}

func runCapped(t *testing.T, r *rand.Rand) {
	c := newCluster(t)
	stop := c.lead()
	defer func() { stop() }()
	c.useNewestLevel()
	c.namespace(&berthv1.Namespace{Name: "lab", Quota: &berthv1.Quota{CpuMilli: 5000}})
	if r.IntN(2) == 0 {
		c.weighPastUse()
	}
	c.capPool(&berthv1.NodePoolPolicy{MaxUserJobs: 2, MaxUserCpus: 4})
	c.node("n1", 4000, 4000)
	c.node("n2", 4000, 4000)
	check := func() {
		milli, jobs, view := map[string]uint64{}, map[string][]string{}, c.store.View()
		for a := range view.Allocs("") {
			if user := view.Job(a.GetNamespace(), a.GetJob()).ChargedUser().GetId(); !a.Terminal() {
				milli[user] += scheduler.UseOf(a.GetAssignment()).CPUMilli
				if !slices.Contains(jobs[user], a.GetJob()) {
					jobs[user] = append(jobs[user], a.GetJob())
				}
				if milli[user] > 4000 || len(jobs[user]) > 2 {
					t.Fatalf("%s exceeds a cap:\n%s", user, describeAll(view.Allocs("")))
				}
			}
		}
	}
	for i := range 25 {
		c.submitAs(fmt.Sprint("job-", i), fmt.Sprint("user-", r.IntN(3)), uint32(1+r.IntN(2)), uint32(1000<<r.IntN(2)), time.Duration(1+r.IntN(3))*time.Second,
			in([]string{"default", "lab"}[r.IntN(2)]), priority(uint32(50+10*r.IntN(2))), func(j *berthv1.Job) { j.Groups[0].Gang = r.IntN(3) == 0 })
		if check(); r.IntN(10) == 0 {
			stop()
			stop = c.lead()
		}
	}
	unfinished := func(j *berthv1.Job) bool { return j.GetStatus() != berthv1.Job_dead }
	for step := 0; slices.ContainsFunc(slices.Collect(c.store.View().Jobs("", "")), unfinished); step++ {
		c.runBatch(500 * time.Millisecond)
		if check(); step == 300 {
			t.Fatalf("jobs are left: %v", c.queue().GetJobs())
		}
	}
	if stats := c.loop.Stats(); stats.Looks > 2000 {
		t.Errorf("stats: %+v", stats)
	}
}
