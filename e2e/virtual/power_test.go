package virtual

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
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
	for a := range c.leader().proc.Store().View().Allocs("") {
		if a.GetJob() == job && a.Wanted() && !a.Terminal() && a.GetNextAlloc() == "" {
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

		time.Sleep(time.Second)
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
		if n := home.GetTasks()[0].GetRestarts(); n > 0 {
			t.Errorf("a VM that never ran has restarted %d times", n)
		}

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

func TestStoppedVMWaitsForQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 2)
		defer c.close()
		c.createTeam()
		run := func(name string) *berthv1.Alloc {
			j := largeVM(name)
			j.Namespace = team
			need(j, 2000) // the quota allows one
			c.register(j)
			return c.awaitPower(name, "", nil)
		}
		first := run("vm")
		c.power("vm", "stop")
		run("other")
		c.power("vm", "start")
		time.Sleep(time.Minute)
		if a := c.instance("vm"); a.GetId() != first.GetId() || a.PowerState() != berthv1.PowerStarting || !a.Stopped() {
			t.Fatalf("a VM without quota is %v", a)
		}
		c.power("other", "stop")
		c.awaitPower("vm", "", nil)
	})
}

// A replacement would have empty disks.
func TestStoppedVMWaitsForItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newMarkedVM(t, 0, instanceKind{})
		defer v.close()
		v.run()
		v.mark("before the outage")
		first, host := v.find(berthv1.Alloc_running)
		v.power("vm", "stop")
		v.awaitPower("vm", berthv1.PowerStopped, nil)
		host.crash()
		time.Sleep(longOutage)
		v.power("vm", "start")
		time.Sleep(time.Minute)
		if a := v.instance("vm"); a.GetId() != first.GetId() || a.GetStatus() != berthv1.Alloc_unknown {
			t.Fatalf("the VM has not waited for its node:\n%s", v.describe())
		}
		host.start()
		v.awaitPower("vm", "", nil)
		v.wantMarker()
	})
}

// stoppableVM is a poolVM that can be stopped.
type stoppableVM struct{ poolVM }

func (d stoppableVM) Info() drivers.Info {
	info := d.poolVM.Info()
	info.Capabilities = append(info.Capabilities, drivers.CapObserve, drivers.CapStopped)
	return info
}

func (d stoppableVM) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	info, err := d.poolVM.Probe(ctx)
	info.Capabilities = append(info.Capabilities, string(drivers.CapStopped))
	return info, err
}

func TestStoppedVMMovesWithItsLocalVolumes(t *testing.T) {
	bin, err := filepath.Abs("testdata/bin")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	synctest.Test(t, func(t *testing.T) {
		m := newVolumeModel(t, 0)
		defer m.close()
		for _, a := range m.agents {
			a.crash()
			a.extra = []drivers.Driver{stoppableVM{a.extra[0].(poolVM)}}
			a.start()
		}
		m.setUp(t.TempDir())
		owner, allocs := m.tenants[0], berthv1.NewAllocServiceClient(m.conn())
		v := m.createEmpty(owner, "db", "local")
		m.write(v)
		m.snapshot(v, "kept")
		m.must(allocs.PowerAlloc(m.as(owner), &berthv1.PowerAllocRequest{AllocId: m.instance("db").GetId(), Action: "stop"}))
		a := m.awaitPower("db", berthv1.PowerStopped, nil)
		for _, move := range []func(){
			func() { m.must(allocs.MigrateAlloc(m.as(owner), &berthv1.MigrateAllocRequest{AllocId: a.GetId()})) },
			func() { // an update that excludes its node
				m.update(v, "", func(s *berthv1.VolumeSpec) { s.Follow = true })
				job := service("db", 1)
				job.Namespace, job.Groups = owner.namespace, m.jobOf(v).GetGroups()
				job.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "!=", Value: a.GetNodeName()}}
				m.must(registerJob(m.as(owner), m.conn(), &berthv1.RegisterJobRequest{Job: job}))
			},
		} {
			from := a.GetNodeId()
			move()
			a = m.awaitPower("db", berthv1.PowerStopped, func(a *berthv1.Alloc) bool { return a.GetNodeId() != from })
			if r := m.record(v); r.GetNodeId() != a.GetNodeId() || len(r.GetState().GetSnapshots()) != 1 {
				t.Fatalf("the VM is on %s, and its volume is %v", a.GetNodeName(), r)
			}
			m.await("the deletion of the old copy", func() bool { return len(m.record(v).GetState().GetLeftovers()) == 0 })
		}
		m.must(allocs.PowerAlloc(m.as(owner), &berthv1.PowerAllocRequest{AllocId: a.GetId(), Action: "start"}))
		if got := m.disk(v).host.name; got != a.GetNodeName() {
			t.Errorf("the VM has started on %s, want %s", got, a.GetNodeName())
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
