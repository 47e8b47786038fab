package plan

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

func by(user string) func(*berthv1.Job) {
	return func(j *berthv1.Job) { j.ModifiedBy = &berthv1.Author{Id: user, Name: "name of " + user} }
}

func (c *cluster) weighPastUse() {
	config := &berthv1.SchedulerConfig{FairShare: true, HalfLife: durationpb.New(time.Hour)}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_SchedulerConfigSet{SchedulerConfigSet: config}})
}

// pastUse is the CPU that a user has always held.
type pastUse struct {
	namespace, namespaceID, user string
	milli                        float64
}

func (c *cluster) setPastUse(u pastUse) {
	past := &queuepolicy.PastUse{HalfLife: time.Hour, Time: time.Now()}
	past.Charge(queuepolicy.Project{Name: u.namespace, ID: u.namespaceID}, u.user, "", queuepolicy.Amount{CPUMilli: u.milli}, time.Time{}, past.Time)
	if err := c.loop.SetPastUse(c.t.Context(), past); err != nil {
		c.t.Fatal(err)
	}
}

// heldByUser returns the CPU of the unfinished allocations by "NAMESPACE/USER".
func (c *cluster) heldByUser() map[string]uint64 {
	held, view := map[string]uint64{}, c.store.View()
	for a := range view.Allocs("") {
		if !a.Terminal() {
			held[a.GetNamespace()+"/"+view.Job(a.GetNamespace(), a.GetJob()).ChargedUser().GetId()] += scheduler.UseOf(a.GetAssignment()).CPUMilli
		}
	}
	return held
}

// checkUserShares compares the loop's running totals with the state.
func (c *cluster) checkUserShares(capacity float64) {
	c.t.Helper()
	want := c.heldByUser()
	for _, s := range c.queue().GetShares() {
		for _, u := range s.GetUsers() {
			key := s.GetNamespace() + "/" + u.GetUser().GetId()
			if u.GetDominantShare() != float64(want[key])/capacity {
				c.t.Errorf("%s has the share %v, and holds %d millicores", key, u.GetDominantShare(), want[key])
			}
			delete(want, key)
		}
	}
	if len(want) > 0 {
		c.t.Errorf("users without a share: %v", want)
	}
}

// Two accounts with a backlog split 16 CPUs, so that their sums of current and past use are equal. That
// holds however the work is packaged and the capacity is freed.
func TestPastUseLowersAShare(t *testing.T) {
	for name, tc := range map[string]struct {
		light string // the namespace of the user without past use
		past  pastUse
		quota *berthv1.Quota
		want  uint64
	}{
		"namespaces":               {light: "b", past: pastUse{namespace: "default", user: "heavy"}, want: 4},
		"users":                    {light: "default", past: pastUse{namespace: "default", user: "heavy"}, want: 4},
		"users in a full quota":    {light: "default", past: pastUse{namespace: "default", user: "heavy"}, quota: &berthv1.Quota{CpuMilli: 12000}, want: 2},
		"a namespace's old name":   {light: "b", past: pastUse{namespace: "default", namespaceID: "deleted", user: "heavy"}, want: 8},
		"use in another namespace": {light: "default", past: pastUse{namespace: "b", user: "heavy"}, want: 8},
	} {
		for _, shape := range []struct{ nodes, jobs int }{{1, 1}, {1, 50}, {16, 1}, {16, 50}} {
			t.Run(fmt.Sprint(name, shape), func(t *testing.T) {
				withLoop(t, func(c *cluster) {
					c.namespace(&berthv1.Namespace{Name: "default", Quota: tc.quota})
					c.namespace(&berthv1.Namespace{Name: tc.light, Quota: tc.quota})
					for i := range shape.nodes {
						c.node(fmt.Sprint("n", i), uint64(16000/shape.nodes), 64000)
					}
					for _, who := range [][2]string{{"default", "heavy"}, {tc.light, "light"}} {
						for i := range shape.jobs {
							c.register(newJob(fmt.Sprint(who[1], i), uint32(100/shape.jobs), 1000, runsFor(3*time.Second), in(who[0]), by(who[1])))
						}
						c.runBatch(300 * time.Millisecond)
					}
					c.weighPastUse() // with jobs in the queue
					tc.past.milli = 8000
					c.setPastUse(tc.past)
					total := uint64(16)
					if tc.quota != nil {
						total = 12
					}
					for range 3 {
						c.runBatch(3300 * time.Millisecond)
						held := c.heldByUser()
						if heavy, light := held["default/heavy"]/1000, held[tc.light+"/light"]/1000; heavy+light != total || heavy+1 < tc.want || heavy > tc.want+1 {
							t.Fatalf("the heavy user has %d CPUs and the light one %d, want about %d of %d:\n%s", heavy, light, tc.want, total, describeAll(c.store.View().Allocs("")))
						}
						c.checkUserShares(16000)
					}
				})
			})
		}
	}
}

func TestQueueExplainsItsOrder(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.fairShare(&berthv1.Namespace{Name: "a"}, &berthv1.Namespace{Name: "b", Weight: 2})
		c.node("n1", 4000, 4000)
		for _, j := range []*berthv1.Job{
			newJob("running", 1, 4000, priority(99)),
			newJob("b1", 1, 1000, in("b"), by("heavy")), newJob("b2", 1, 1000, in("b"), by("light")), newJob("b3", 1, 1000, in("b"), by("light")),
			newJob("a1", 1, 1000, in("a"), by("heavy")), newJob("urgent", 1, 1000, in("b"), by("heavy"), priority(60)),
		} {
			c.register(j)
			c.runBatch(200 * time.Millisecond)
		}
		want := func(want string) *berthv1.Queue {
			t.Helper()
			c.runBatch(200 * time.Millisecond)
			var got []string
			q := c.queue()
			for _, j := range q.GetJobs() {
				got = append(got, fmt.Sprint(j.GetJob(), ":", j.GetRule()))
			}
			if strings.Join(got, " ") != want {
				t.Errorf("the queue is %v, want %s", got, want)
			}
			return q
		}
		const byArrival = "urgent:first b1:lower_priority b2:arrival b3:arrival a1:arrival"
		c.setPastUse(pastUse{namespace: "b", user: "heavy", milli: 2000})
		want(byArrival)
		c.weighPastUse()
		q := want("urgent:first a1:lower_priority b2:namespace_share b3:arrival b1:user_share")
		b := q.GetShares()[1]
		if heavy := b.GetUsers()[1]; b.GetPastShare() != 0.5 || b.GetWeightedShare() != 0.25 || heavy.GetPastShare() != 0.5 || heavy.GetWaitingJobs() != 2 || q.GetPastUseTime() == nil {
			t.Errorf("share of b: %v", b)
		}
		c.fairShare()
		want(byArrival)
	})
}

// Like TestEveryJobOfAStreamFinishes, while the past use changes at random.
func TestEveryJobFinishesWhilePastUseChanges(t *testing.T) {
	for seed := range suite.Size(8, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runStream(t, rand.New(rand.NewPCG(uint64(seed), 78)), true) })
		})
	}
}

// A hold that waits for a job without a limit admits backfill only with past use, and only until the last deadline
// of its first plan.
func TestPastUseBackfillsAHoldWithoutAStartTime(t *testing.T) {
	for _, pastUse := range []bool{false, true} {
		withLoop(t, func(c *cluster) {
			c.node("n1", 4000, 4000)
			if pastUse {
				c.weighPastUse()
			}
			c.register(newJob("unlimited", 1, 1000, runsFor(2*time.Minute)))
			c.register(newJob("limited", 1, 1000, runsFor(55*time.Second), limitedTo(time.Minute)))
			c.runBatch(time.Second)
			c.register(newJob("gang", 4, 1000, runsFor(time.Hour), asGang))
			c.register(newJob("long", 1, 1000, runsFor(time.Second), limitedTo(2*time.Minute)))
			c.register(newJob("short", 1, 1000, runsFor(40*time.Second), limitedTo(50*time.Second)))
			c.runBatch(30 * time.Second)
			c.register(newJob("late", 1, 1000, runsFor(time.Second), limitedTo(40*time.Second)))
			c.runBatch(time.Second)
			if pastUse {
				c.wantRunning("short", 1)
				c.wantQueue("gang:holding long:behind late:behind")
			} else {
				c.wantQueue("gang:holding long:behind short:behind late:behind")
			}
			c.runBatch(90 * time.Second)
			c.wantRunning("gang", 4)
		})
	}
}
