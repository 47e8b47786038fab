package plan

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (c *cluster) useNewestLevel() {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
}

func (c *cluster) setPolicy(ref *berthv1.ResourceRef, spec proto.Message) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
		Ref: ref, Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec)}},
	}}})
}

func TestWaitingJobReclaimsOnceItsLimitsAllow(t *testing.T) {
	defaults := securitykind.DefaultLimits.Ref("", "default")
	for _, ref := range []*berthv1.ResourceRef{securitykind.Limits.Ref("", "owner"), defaults} {
		withLoop(t, func(c *cluster) {
			c.useNewestLevel()
			c.setPolicy(defaults, &berthv1.Limits{Preempt: new(false)})
			quota := &berthv1.Quota{CpuMilli: 2000}
			c.namespace(&berthv1.Namespace{Name: "owner", Quota: quota})
			c.namespace(&berthv1.Namespace{Name: "default", Quota: quota, Borrow: true})
			c.node("n1", 4000, 4000)
			c.register(newJob("greedy", 4, 1000, priority(10)))
			c.runBatch(time.Second)
			c.register(newJob("own", 1, 1000, in("owner"), func(j *berthv1.Job) { j.ByTenant = true }))
			c.register(newJob("meek", 1, 1000, in("owner"), noPreemption))
			if c.runBatch(time.Second); c.live("owner") != 0 {
				t.Fatal("a job has preempted against its limits")
			}
			c.setPolicy(ref, &berthv1.Limits{Preempt: new(true)})
			c.runBatch(time.Second)
			if victims := c.evicted("greedy"); c.live("owner") != 1 || len(victims) != 1 || victims[0].GetDesiredReason() != "borrowed quota reclaimed by owner/own/g" {
				t.Errorf("after a change of %s:\n%s", ref.GetKind(), describeAll(c.store.View().Allocs("")))
			}
		})
	}
}

func TestWaitingJobReclaimsOnceQuotasAreSet(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.namespace(&berthv1.Namespace{Name: "owner"})
		c.node("n1", 4000, 4000)
		c.register(newJob("greedy", 4, 1000))
		c.runBatch(time.Second)
		c.register(newJob("own", 2, 1000, in("owner"), asGang))
		c.runBatch(time.Second)
		quota := &berthv1.Quota{CpuMilli: 2000}
		c.namespace(&berthv1.Namespace{Name: "owner", Quota: quota})
		c.runBatch(time.Second)
		c.namespace(&berthv1.Namespace{Name: "default", Quota: quota, Borrow: true})
		if c.runBatch(time.Second); c.live("owner") != 2 || c.live("default") != 2 {
			t.Error(describeAll(c.store.View().Allocs("")))
		}
	})
}
