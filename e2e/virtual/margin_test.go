package virtual

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// halfHost returns a service of which a host runs two instances.
func halfHost(name string, count int) *berthv1.Job {
	job := service(name, count)
	need(job, 1500)
	return job
}

func (c *cluster) jobService() berthv1.JobServiceClient {
	return berthv1.NewJobServiceClient(c.user[c.leader().name])
}

func (c *cluster) keepMargin() {
	c.t.Helper()
	spec := resource.Encode(&berthv1.NodePoolPolicy{KeepFailureMargin: true})
	if _, err := call(c, setResource, &berthv1.SetResourceRequest{Kind: "node_pool", Name: "default", Spec: spec}); err != nil {
		c.t.Fatal(err)
	}
}

const lacksMargin = "lacks the capacity to restart all work"

func TestGrowthAndDrainsWarnOfTheMargin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3)
		defer c.close()
		expect := func(what string, reply interface{ GetWarnings() []string }, err error, text string, want bool) {
			t.Helper()
			if err != nil || strings.Contains(strings.Join(reply.GetWarnings(), "\n"), text) != want {
				t.Errorf("%s: warnings %q, error %v; want %q: %t", what, reply.GetWarnings(), err, text, want)
			}
		}
		scale := func(count uint32, warns bool) {
			t.Helper()
			reply, err := c.jobService().ScaleJob(t.Context(), &berthv1.ScaleJobRequest{Job: "web", Count: count})
			expect(fmt.Sprint("scaling to ", count), reply, err, lacksMargin, warns)
			c.waitConverged(map[string]int{"web": int(count)}, time.Minute)
		}
		planDrain := func(text string, want bool) {
			t.Helper()
			node := c.instance("web").GetNodeId()
			reply, err := berthv1.NewNodeServiceClient(c.user["s1"]).PlanDrain(t.Context(), &berthv1.PlanDrainRequest{NodeId: node})
			if expect("the plan of a drain", reply, err, text, want); reply.GetBlocked() != (want && text != lacksMargin) {
				t.Errorf("the plan of a drain has the wrong verdict: %v", reply)
			}
		}
		c.register(halfHost("web", 2))
		c.waitConverged(map[string]int{"web": 2}, time.Minute)
		planDrain(lacksMargin, false)
		scale(4, false)
		planDrain(lacksMargin, true)
		planDrain("default/web", false)
		plan, err := c.jobService().PlanJob(t.Context(), &berthv1.PlanJobRequest{Job: halfHost("more", 1)})
		expect("the plan of another job", plan, err, lacksMargin, true)
		scale(6, true)
		planDrain("job default/web, group g: no other node has enough free capacity", true)
		scale(5, false)
	})
}

// The call goes through each server, so a follower must pass the warning on.
func TestStartingAVMWarnsOfTheMargin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 2)
		defer c.close()
		vm := largeVM("vm")
		need(vm, 1500)
		c.register(vm)
		c.register(halfHost("web", 2))
		for name, conn := range c.user {
			c.awaitPower("vm", "", nil)
			c.power("vm", "stop")
			stopped := c.awaitPower("vm", berthv1.PowerStopped, (*berthv1.Alloc).Stopped)
			var header metadata.MD
			_, err := berthv1.NewAllocServiceClient(conn).PowerAlloc(t.Context(), &berthv1.PowerAllocRequest{AllocId: stopped.GetId(), Action: "start"}, grpc.Header(&header))
			if err != nil || !strings.Contains(strings.Join(header.Get("berth-warning"), ""), lacksMargin) {
				t.Errorf("through %s: %v, %v", name, header, err)
			}
		}
	})
}

// berth apply and packs plan their jobs in a rehearsal. Each of these fits, and the third takes the margin.
func TestARehearsalAddsUpItsJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		defer c.close()
		time.Sleep(time.Minute) // the nodes register
		stream, err := berthv1.NewResourceServiceClient(c.user["s1"]).Rehearse(t.Context())
		for i := 0; i < 3 && err == nil; i++ {
			request, _ := proto.Marshal(&berthv1.PlanJobRequest{Job: halfHost(fmt.Sprint("web", i), 1)})
			_ = stream.Send(&berthv1.RehearseRequest{Method: berthv1.JobService_PlanJob_FullMethodName, Request: request}) // Recv returns the error
			var reply *berthv1.RehearseResponse
			plan := &berthv1.PlanJobResponse{}
			if reply, err = stream.Recv(); err == nil {
				err = proto.Unmarshal(reply.GetResponse(), plan)
			}
			if strings.Contains(strings.Join(plan.GetWarnings(), ""), lacksMargin) != (i == 2) || reply.GetProblem() != nil {
				t.Errorf("job %d: warnings %q, problem %v", i, plan.GetWarnings(), reply.GetProblem())
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		_ = stream.CloseSend()
	})
}

// A host runs one large instance, so a third job would take the margin of the time share.
func TestATimeShareKeepsItsMargin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		defer c.close()
		c.register(large("shop", "a"))
		c.register(large("indexer", "a"))
		time.Sleep(5 * time.Second)
		if err := c.setTimeShare("office", &berthv1.TimeShare{Sides: []*berthv1.TimeShareSide{{Name: "day", Jobs: []string{"shop"}}, {Name: "night", Jobs: []string{"indexer"}}}}); err != nil {
			t.Fatal(err)
		}
		c.wantTurn(time.Minute, "day", "")
		c.keepMargin()
		if _, err := c.jobService().RegisterJob(t.Context(), &berthv1.RegisterJobRequest{Job: large("indexer", "b")}); err != nil {
			t.Errorf("a new release of the resting side: %v", err)
		}
		time.Sleep(time.Minute)
		if _, err := c.jobService().RegisterJob(t.Context(), &berthv1.RegisterJobRequest{Job: large("more", "a")}); err == nil || !strings.Contains(err.Error(), `node pool "default"`) {
			t.Errorf("a job in the place of the resting side: %v", err)
		}
	})
}

// The margin holds against concurrent jobs, a VM's start and a queue of batch work, and a failure then uses it.
func TestPoolKeepsItsMarginForAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 3)
		defer c.close()
		c.keepMargin()
		vm := largeVM("vm")
		need(vm, 1500)
		c.register(vm)
		c.awaitPower("vm", "", nil)
		c.power("vm", "stop")
		stopped := c.awaitPower("vm", berthv1.PowerStopped, (*berthv1.Alloc).Stopped)

		jobs, errs, admitted := c.jobService(), make([]error, 8), []string{}
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				_, errs[i] = jobs.RegisterJob(t.Context(), &berthv1.RegisterJobRequest{Job: halfHost(fmt.Sprint("web", i), 1)})
			})
		}
		wg.Wait()
		for i, err := range errs {
			if err == nil {
				admitted = append(admitted, fmt.Sprint("web", i))
			}
		}
		if len(admitted) != 4 {
			t.Fatalf("admitted %v: %v", admitted, errs)
		}
		_, err := berthv1.NewAllocServiceClient(c.user["s1"]).PowerAlloc(t.Context(), &berthv1.PowerAllocRequest{AllocId: stopped.GetId(), Action: "start"})
		if err == nil || !strings.Contains(err.Error(), lacksMargin) {
			t.Errorf("starting the VM: %v", err)
		}

		queue := halfHost("queue", 10)
		queue.Type, queue.Priority = berthv1.Job_batch, 10
		c.register(queue)
		time.Sleep(time.Minute)
		if c.instance("queue") == nil {
			t.Fatalf("no batch work uses the margin:\n%s", c.describe())
		}
		lost := c.instance(admitted[0]).GetNodeName()
		for _, a := range c.agents {
			if a.name == lost {
				a.crash()
			}
		}
		time.Sleep(15 * time.Minute)
		for _, name := range admitted {
			if a := c.instance(name); a.GetStatus() != berthv1.Alloc_running || a.GetNodeName() == lost {
				t.Errorf("%s has not restarted:\n%s", name, c.describe())
			}
		}
	})
}

func TestMaintenanceWaitsForANeededHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "", "")
		defer m.close()
		m.register(halfHost("web", 6))
		m.waitConverged(map[string]int{"web": 6}, time.Minute)
		m.spec = &berthv1.Maintenance{Reboot: true, MaxNodes: 2, StableFor: durationpb.New(time.Second)}
		m.set()
		time.Sleep(time.Minute)
		if m.expect("", ""); !strings.Contains(m.status().GetReason(), "fits on no other node") {
			t.Fatalf("with full hosts: %v", m.status())
		}

		// One host is spare, so max_nodes cannot be used.
		m.register(halfHost("web", 4))
		m.until("the maintenance ends", func() bool {
			held := 0
			for range m.leader().proc.Store().View().HeldNodes() {
				held++
			}
			if held > 1 {
				t.Fatalf("%d nodes are held: %v", held, m.status())
			}
			return m.status().GetState() != "running"
		})
		if s := m.status(); s.GetState() != "complete" || len(m.reboots) != 3 {
			t.Fatalf("reboots %v, with the status %v", m.reboots, s)
		}
	})
}

// A batch job prolongs the drain of a1. Then a2 fails, and only a1 has the capacity for its work.
func TestMaintenanceReturnsAHostAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMaintained(t, 1, "", "")
		defer m.close()
		slow := service("slow", 1)
		slow.Type, slow.Constraints = berthv1.Job_batch, []*berthv1.Constraint{{Attribute: "node.name", Value: "a1"}}
		m.register(slow)
		m.register(halfHost("web", 2))
		time.Sleep(time.Minute)
		m.spec = &berthv1.Maintenance{Nodes: []string{"a1"}, Reboot: true, StableFor: durationpb.New(time.Second)}
		m.set()
		m.until("web has left a1", func() bool { return m.node("a1").GetDrain() != nil && !m.hosts(m.agents[0], "web") })
		time.Sleep(time.Minute)
		m.agents[1].crash()
		m.until("web runs on a1", func() bool { return m.hosts(m.agents[0], "web") })
		if len(m.reboots) > 0 {
			t.Errorf("reboots: %v", m.reboots)
		}
	})
}
