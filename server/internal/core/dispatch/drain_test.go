package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestExportedInstanceWaitsForGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		w.dial("s1", testNode("n1")).assignments()
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{
				Namespace: "default", Name: "shop", Version: 1, Groups: []*berthv1.Group{{Name: "g", Services: []*berthv1.Service{{Name: "web"}}}},
			}}}
		})
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Placements: []*berthv1.Alloc{{
				Id: allocID(1), Namespace: "default", Job: "shop", Group: "g", JobVersion: 1, NodeId: "n1",
				Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{MemoryMib: 10}}}}},
			}}}}
		})
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Updates: []*berthv1.AllocStatusUpdate{{
				AllocId: allocID(1), Status: berthv1.Alloc_running, HasServices: true, Services: []*berthv1.ServiceInstance{{Service: "web", Address: "10.0.0.7", Port: 80, Ready: true}},
			}}}}
		})
		expect := func(want bool) {
			t.Helper()
			synctest.Wait()
			row := w.store.View().AllocRow(allocID(1))
			if asks, plan := servers["s1"].balancing.Load(), planDrain(w.store.View(), &row); asks != want || plan.settle != want {
				t.Errorf("agents drain: %t, and the plan is %+v; want %t", asks, plan, want)
			}
		}
		expect(false)
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
				Ref:    traffickind.ExportedService.Ref("default", "web"),
				Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(&berthv1.ExportedService{Peers: []string{"us"}})}},
			}}
		})
		time.Sleep(time.Second)
		expect(true)
	})
}

func TestScalingExtendsDrain(t *testing.T) {
	scaled := func(metric string) *berthv1.Group {
		return &berthv1.Group{Scaling: &berthv1.Scaling{Targets: []*berthv1.ScalingTarget{{Metric: metric}}}}
	}
	balanced, meshed := drainPlan{nodes: []string{"n1"}, timeout: time.Minute}, drainPlan{}
	meshed.settleFor(meshCallers)
	for i, c := range []struct {
		plan             drainPlan
		group            *berthv1.Group
		timeout, inbound time.Duration
	}{
		{balanced, scaled(berthv1.MetricRequests), time.Minute, 0},
		{balanced, scaled(berthv1.MetricConcurrency), 5 * time.Minute, 0},
		{meshed, &berthv1.Group{}, settleTimeout, 0},
		{meshed, scaled(berthv1.MetricRequests), settleTimeout + meshDrain, meshDrain},
		{meshed, scaled(berthv1.MetricConcurrency), settleTimeout + 5*time.Minute, 5 * time.Minute},
		{drainPlan{}, scaled(berthv1.MetricConcurrency), 0, 0},
	} {
		if c.plan.extendFor(c.group); c.plan.timeout != c.timeout || c.plan.inbound != c.inbound {
			t.Errorf("case %d: got %+v", i, c.plan)
		}
	}
}
