package dispatch

import (
	"fmt"
	"testing"
	"testing/synctest"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestZoneIsCopiedWhileItIsSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		c := w.dial("s1", testNode("n1"))
		c.send(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Watch{Watch: &berthv1.Watch{Topics: []*berthv1.Topic{berthv1.ZoneTopic()}}}})
		if k := c.known(); !k.GetZoneComplete() || len(k.GetZone()) != 1 || k.GetZone()[0].GetNodeName() != "node-n1" {
			t.Fatalf("one node: %v", k)
		}
		group := &berthv1.Group{Name: "g"}
		var offered []*berthv1.ServiceInstance
		for i := range maxZoneInstances + 1 {
			group.Services = append(group.Services, &berthv1.Service{Name: fmt.Sprint("s", i)})
			offered = append(offered, &berthv1.ServiceInstance{Service: fmt.Sprint("s", i), Address: "10.0.0.7", Ready: true})
		}
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{
				Namespace: "default", Name: "shop", Version: 1, Groups: []*berthv1.Group{group},
			}}}
		})
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Placements: []*berthv1.Alloc{{
				Id: allocID(1), Namespace: "default", Job: "shop", Group: "g", JobVersion: 1, NodeId: "n1",
				Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{MemoryMib: 10}}}}},
			}}}}
		})
		offer := func(instances []*berthv1.ServiceInstance) *berthv1.Known {
			w.propose(func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Updates: []*berthv1.AllocStatusUpdate{{
					AllocId: allocID(1), Status: berthv1.Alloc_running, HasServices: true, Services: instances,
				}}}}
			})
			return c.known()
		}
		if k := offer(offered[:2]); len(k.GetZone()) != 3 || k.GetZone()[1].GetTopic().Key() != "service:default/s1" || !k.GetZone()[1].GetInstances()[0].GetReady() {
			t.Errorf("two services: %v", k)
		}
		if k := offer(offered); k.GetZoneComplete() || len(k.GetZone()) != 0 {
			t.Errorf("too many instances: %d names", len(k.GetZone()))
		}
	})
}
