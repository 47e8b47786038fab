package plan

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSimulatedDrainOvercommitsVMs(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
			Ref:    fleetkind.NodePool.Ref("", "default"),
			Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(&berthv1.NodePoolPolicy{VmCpuRatio: 4})}},
		}}})
		c.node("n1", 2000, 4000, withOVN)
		c.node("n2", 2000, 4000, withOVN)
		c.register(newJob("vms", 4, 2000, func(j *berthv1.Job) { j.Groups[0].Tasks[0].Driver = "qemu" }))
		c.settle(time.Second)
		c.wantRunning("vms", 4)
		view := c.store.View()
		check, moved := NewCheck(view, time.Now()), 0
		for _, n := range check.Hosts() {
			outcome, err := check.Drain(t.Context(), n.GetId())
			if err != nil {
				t.Fatal(err)
			}
			moved += len(outcome.Restarts)
			for a, reason := range DrainHarm(view, outcome) {
				if reason != "the VM cannot migrate live" {
					t.Errorf("instance %d: %s", a.GetIndex(), reason)
				}
			}
		}
		if moved != 4 {
			t.Errorf("%d VMs would move, want 4", moved)
		}
	})
}
