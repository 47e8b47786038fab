package virtual

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// instance returns the live allocation of a job with one instance, or nil.
func (c *cluster) instance(job string) *berthv1.Alloc {
	for a := range c.leader().proc.Store().View().AllocsByJob("default", job) {
		if a.Wanted() && !a.Terminal() && a.GetNextAlloc() == "" {
			return a
		}
	}
	return nil
}

func (c *cluster) power(job, action string) {
	c.t.Helper()
	power := func(ctx context.Context, conn grpc.ClientConnInterface, req *berthv1.PowerAllocRequest) (*berthv1.Alloc, error) {
		return berthv1.NewAllocServiceClient(conn).PowerAlloc(ctx, req)
	}
	if _, err := call(c, power, &berthv1.PowerAllocRequest{AllocId: c.instance(job).GetId(), Action: action}); err != nil {
		c.t.Fatalf("%s of %s: %v", action, job, err)
	}
}

// awaitPower waits until an instance is in a power state and satisfies also, which may be nil.
func (c *cluster) awaitPower(job, state string, also func(*berthv1.Alloc) bool) *berthv1.Alloc {
	c.t.Helper()
	for deadline := time.Now().Add(10 * time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		c.checkStoppedGrants()
		if a := c.instance(job); a.GetStatus() == berthv1.Alloc_running && a.PowerState() == state && (also == nil || also(a)) {
			return a
		}
	}
	c.t.Fatalf("%s did not reach the power state %q: %v\n%s", job, state, c.instance(job), c.describe())
	return nil
}

// checkStoppedGrants checks that no task runs without CPU and memory.
func (c *cluster) checkStoppedGrants() {
	c.t.Helper()
	for a := range c.leader().proc.Store().View().Allocs("") {
		for _, grant := range a.GetAssignment().GetTasks() {
			for _, h := range c.agents {
				if a.Stopped() && (len(grant.GetCells()) > 0 || h.host.Runs(a.GetId()+"/"+grant.GetTask())) {
					c.t.Fatalf("task %s of a stopped VM runs or holds resources: %v", grant.GetTask(), a)
				}
			}
		}
	}
}

// largeVM returns a job that needs more than half of a node, and has a sidecar.
func largeVM(name string) *berthv1.Job {
	j := service(name, 1)
	g := j.Groups[0]
	g.Tasks[0].Resources.MemoryMib = 5000
	sidecar := service(name, 1).Groups[0].Tasks[0]
	sidecar.Name, sidecar.Lifecycle = "sidecar", &berthv1.Lifecycle{Hook: "prestart", Sidecar: true}
	g.Tasks = append(g.Tasks, sidecar)
	g.Update = &berthv1.UpdateStrategy{MinHealthyTime: durationpb.New(time.Second)}
	return j
}

func TestStoppedVMReleasesAndRegainsItsResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		defer c.close()
		c.register(largeVM("vm"))
		first := c.awaitPower("vm", "", nil)
		c.power("vm", "stop")
		c.awaitPower("vm", berthv1.PowerStopped, nil)

		c.register(largeVM("other")) // fits only in the memory that was released
		c.awaitPower("other", "", nil)
		c.power("vm", "start")
		time.Sleep(time.Minute)
		if a := c.instance("vm"); a.PowerState() != berthv1.PowerStarting || !a.Stopped() || c.running() != 2 {
			t.Fatalf("a VM that does not fit is %q, and %d tasks run", a.PowerState(), c.running())
		}
		c.power("other", "stop")
		started := c.awaitPower("vm", "", nil)
		if started.GetId() != first.GetId() || c.running() != 2 {
			t.Fatalf("the VM has started as %s, was %s, and %d tasks run", started.GetId(), first.GetId(), c.running())
		}

		c.power("vm", "reboot")
		c.awaitPower("vm", "", func(a *berthv1.Alloc) bool {
			return a.GetTasks()[0].GetStartTime().AsTime().After(started.GetTasks()[0].GetStartTime().AsTime())
		})
	})
}

func TestStoppedVMStaysOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		defer c.close()
		vm := largeVM("vm")
		vm.Groups[0].Power = &berthv1.PowerPolicy{Initial: "stopped", OnGuestShutdown: "stop"}
		c.register(vm)
		c.awaitPower("vm", berthv1.PowerStopped, nil)

		for _, edit := range []func(){
			func() { vm.Groups[0].Tasks[0].Resources.MemoryMib = 6000 }, // in place
			func() { vm.Groups[0].DiskMib = 400 },                       // by replacement
		} {
			before := c.instance("vm").GetJobVersion()
			edit()
			c.register(vm)
			c.awaitPower("vm", berthv1.PowerStopped, func(a *berthv1.Alloc) bool {
				d := c.leader().proc.Store().View().DeploymentOf("default", "vm", a.GetJobVersion())
				return a.GetJobVersion() > before && d.GetStatus() == berthv1.Deployment_successful
			})
		}
		for _, h := range c.agents {
			h.crash()
			h.host.Reboot()
			h.start()
		}
		time.Sleep(time.Minute)
		home := c.awaitPower("vm", berthv1.PowerStopped, nil)

		move := func(ctx context.Context, conn grpc.ClientConnInterface, req *berthv1.MigrateAllocRequest) (*berthv1.MigrateAllocResponse, error) {
			return berthv1.NewAllocServiceClient(conn).MigrateAlloc(ctx, req)
		}
		if _, err := call(c, move, &berthv1.MigrateAllocRequest{AllocId: home.GetId()}); err != nil {
			t.Fatal(err)
		}
		away := c.awaitPower("vm", berthv1.PowerStopped, func(a *berthv1.Alloc) bool { return a.GetNodeId() != home.GetNodeId() })
		c.drain(&berthv1.DrainNodeRequest{NodeId: away.GetNodeId()})
		c.awaitPower("vm", berthv1.PowerStopped, func(a *berthv1.Alloc) bool { return a.GetNodeId() == home.GetNodeId() })

		c.power("vm", "start")
		running := c.awaitPower("vm", "", nil)
		if got := running.GetAssignment().GetTasks()[0].GetCells()[0].GetMemoryMib(); got != 6000 {
			t.Errorf("the VM has started with %d MiB, want 6000", got)
		}
		for _, h := range c.agents {
			h.host.End(running.GetId()+"/t", drivers.Exit{})
		}
		if a := c.awaitPower("vm", berthv1.PowerStopped, nil); !a.GetPower().GetByGuest() {
			t.Errorf("the power state after the guest's power-off is %v", a.GetPower())
		}
	})
}

func TestStoppedVMStartsOnAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		defer c.close()
		c.register(largeVM("vm"))
		home := c.awaitPower("vm", "", nil)
		c.register(largeVM("elsewhere"))
		c.awaitPower("elsewhere", "", nil)
		c.power("vm", "stop")
		c.register(largeVM("usurper"))
		c.awaitPower("usurper", "", nil)
		c.power("elsewhere", "stop")
		c.power("vm", "start")
		if a := c.awaitPower("vm", "", nil); a.GetNodeId() == home.GetNodeId() {
			t.Errorf("the VM has started on its full node: %v", a)
		}
	})
}

func TestPowerChangesUnderFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 57))
		c := newCluster(t, 3, 2)
		defer c.close()
		k := newChecker(c)
		vm := largeVM("vm")
		vm.Groups[0].OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(time.Hour), Replace: new(bool)}
		c.register(vm)
		c.awaitPower("vm", "", nil)
		for range suite.Size(2, 20) {
			for _, step := range []struct {
				action, state string
				tasks         int
			}{{"stop", berthv1.PowerStopped, 0}, {"start", "", 2}} {
				c.power("vm", step.action)
				time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
				c.injectFault(rng)
				time.Sleep(10 * time.Second)
				c.heal()
				c.awaitPower("vm", step.state, func(*berthv1.Alloc) bool { return c.running() == step.tasks })
				k.check()
			}
		}
	})
}

// powerCycle stops the VM, moves it if another node can take it, and starts it.
func (v *markedVM) powerCycle() {
	id := v.runningID()
	v.must(v.allocs().PowerAlloc(v.t.Context(), &berthv1.PowerAllocRequest{AllocId: id, Action: berthv1.PowerStop}))
	v.disturb()
	v.awaitPower("vm", berthv1.PowerStopped, nil)
	_, err := v.allocs().MigrateAlloc(v.t.Context(), &berthv1.MigrateAllocRequest{AllocId: id})
	v.t.Log(err)
	v.disturb()
	v.awaitPower("vm", berthv1.PowerStopped, nil)
	v.power("vm", berthv1.PowerStart)
	v.disturb()
	v.awaitPower("vm", "", nil)
}
