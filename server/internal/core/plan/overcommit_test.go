package plan

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

func (c *cluster) setMemoryRatio(ratio float64) {
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
		Ref:    fleetkind.NodePool.Ref("", "default"),
		Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(&berthv1.NodePoolPolicy{VmMemoryRatio: ratio})}},
	}}})
}

// withBalloonVMs runs a test with the node n1, which has 5000 MiB. start submits a VM of 4000 MiB.
func withBalloonVMs(t *testing.T, test func(c *cluster, start func(name string, p uint32))) {
	withLoop(t, func(c *cluster) {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
		c.node("n1", 4000, 5000, withOVN)
		test(c, func(name string, p uint32) {
			c.register(newJob(name, 1, 100, priority(p), func(j *berthv1.Job) {
				task := j.Groups[0].Tasks[0]
				j.Groups[0].Ephemeral, task.Driver, task.Resources.MemoryMib = true, "qemu", 4000
				task.Config, _ = structpb.NewStruct(map[string]any{"balloon": true})
			}))
			c.settle(time.Second)
		})
	})
}

func TestWaitingVMsTakeOvercommittedMemory(t *testing.T) {
	withBalloonVMs(t, func(c *cluster, start func(string, uint32)) {
		c.setMemoryRatio(2)
		for _, name := range []string{"a", "b", "c"} {
			start(name, 50)
		}
		c.wantRunning("b", 1)
		c.wantRunning("c", 0)
		c.setMemoryRatio(3)
		c.settle(time.Second)
		c.wantRunning("c", 0) // the others keep their grants
		c.stop("a", false)
		c.settle(time.Second)
		c.wantRunning("c", 1) // although less than its full size has become free
	})
}

func TestCheckConsidersMeasuredMemory(t *testing.T) {
	withBalloonVMs(t, func(c *cluster, start func(string, uint32)) {
		c.setMemoryRatio(2)
		start("high", 50)
		start("low", 45)
		c.node("n2", 4000, 5000, withOVN)
		c.settle(time.Second)
		view := c.store.View()
		check := func(used uint64, survivor *berthv1.NodeMemory) *Check {
			lost, measured := &berthv1.NodeMemory{}, telemetry.New()
			for a := range view.AllocsByNode(nodeID("n1")) {
				lost.Vms = append(lost.Vms, &berthv1.VMMemory{AllocId: a.GetId(), UsedMib: used})
			}
			measured.Record(view, time.Now(), &berthv1.UsageReport{NodeId: nodeID("n1"), Memory: lost}, &berthv1.UsageReport{NodeId: nodeID("n2"), Memory: survivor})
			return c.newCheck().Measure(measured)
		}
		for _, x := range []struct {
			used     uint64
			survivor *berthv1.NodeMemory
			want     string
		}{
			{2000, &berthv1.NodeMemory{}, "high>n2 low>n2"}, // the reservations suffice
			{2300, &berthv1.NodeMemory{SpareMib: 4600}, "high>n2 low>n2"},
			{2400, &berthv1.NodeMemory{SpareMib: 4600}, "high>n2 low:no_capacity"},
			{2400, &berthv1.NodeMemory{SpareMib: 1000}, "high:no_capacity low:no_capacity"},
			{2400, nil, "high>n2 low>n2"},
			{3000, nil, "high>n2 low:no_capacity"},
		} {
			check := check(x.used, x.survivor)
			for range 2 { // a question changes nothing
				c.wantOutcome(x.want)(check.Fail(t.Context(), nodeID("n1")))
			}
			c.wantOutcome(x.want)(check.Drain(t.Context(), nodeID("n1")))
		}
	})
}
