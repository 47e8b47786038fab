package plan

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An instance keeps its addresses and its power state when its allocation is replaced.
func TestStoppedVMKeepsItsAddressesAndState(t *testing.T) {
	withNetworks(t, func(c *cluster) {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 4}}})
		for _, name := range []string{"a", "b"} {
			c.node(name, 16000, 1<<15, withOVN, func(n *berthv1.Node) { n.Drivers[0].Capabilities = []string{berthv1.CapabilityStopped} })
		}
		t := c.t
		vm := newJob("vm", 1, 100, onNetwork("lan"), func(j *berthv1.Job) { j.Groups[0].Power = &berthv1.PowerPolicy{Initial: "stopped"} })
		current := func(stopped bool) *berthv1.Alloc {
			t.Helper()
			c.wantPorts("vm", "0 10.20.0.3/28 0a:be:0a:14:00:03 held by 1\n")
			all := c.allocs("vm")
			a := all[len(all)-1]
			if !a.Wanted() || a.Stopped() != stopped || a.PoweredOff() != stopped {
				t.Fatalf("want stopped = %t, got %v", stopped, a)
			}
			return a
		}
		c.register(vm)
		first := current(true)
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Updates: []*berthv1.AllocStatusUpdate{{
			AllocId: first.GetId(), Status: berthv1.Alloc_running,
			Tasks: []*berthv1.TaskState{{Task: "main", Phase: berthv1.TaskState_started, StartTime: timestamppb.Now(), Power: &berthv1.TaskPower{Off: true, Sequence: 1}}},
		}}}}})
		c.settle(time.Second)
		if _, err := c.loop.Migrate(t.Context(), first, "", false); err != nil {
			t.Fatal(err)
		}
		moved := current(true)
		if moved.GetNodeId() == first.GetNodeId() {
			t.Fatalf("the VM has not moved:\n%s", c.describe("vm"))
		}

		start := &berthv1.AllocChange{AllocId: moved.GetId(), Power: &berthv1.Power{Sequence: moved.GetPower().GetSequence() + 1}}
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{start}}}})
		if current(false).GetId() != moved.GetId() {
			t.Errorf("the VM has not started in place:\n%s", c.describe("vm"))
		}

		c.stop("vm", false)
		c.settle(time.Second)
		if c.collectNow(); len(c.allocs("vm")) != 1 {
			t.Errorf("want only the latest allocation after a garbage collection, got:\n%s", c.describe("vm"))
		}
		c.register(vm)
		current(false)
	})
}

func TestStoppedEphemeralVMIsNotMoved(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 4}}})
		for _, name := range []string{"a", "b"} {
			c.node(name, 16000, 1<<15, func(n *berthv1.Node) {
				n.Drivers[0].Name, n.Drivers[0].Capabilities = "qemu", []string{berthv1.CapabilityStopped}
			})
		}
		c.register(newJob("vm", 1, 100, func(j *berthv1.Job) {
			g := j.Groups[0]
			g.Ephemeral, g.Power, g.Tasks[0].Driver = true, &berthv1.PowerPolicy{Initial: "stopped"}, "qemu"
			g.Tasks[0].Config = &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("debian")}}
		}))
		pass(time.Second)
		a := c.allocs("vm")[0]
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Updates: []*berthv1.AllocStatusUpdate{{
			AllocId: a.GetId(), Status: berthv1.Alloc_running,
			Tasks: []*berthv1.TaskState{{Task: "main", Phase: berthv1.TaskState_started, StartTime: timestamppb.Now(), Power: &berthv1.TaskPower{Off: true, Sequence: 1}}},
		}}}}})
		c.settle(time.Second)
		if _, err := c.loop.Migrate(c.t.Context(), a, "", false); err == nil || !strings.Contains(err.Error(), "would discard its disks") {
			c.t.Errorf("the move returned %v", err)
		}
		if c.settle(time.Second); len(c.allocs("vm")) != 1 || !c.allocs("vm")[0].Wanted() {
			c.t.Errorf("the VM was replaced:\n%s", c.describe("vm"))
		}
	})
}
