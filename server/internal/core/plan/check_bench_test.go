package plan

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// plainCluster is a cluster that Ganeti can describe too: equal hosts with one NUMA cell, and guests on shared storage.
type plainCluster struct {
	cores, memoryMiB uint64
	// hosts lists the guests of each host.
	hosts [][]guest
	// driver is that of the guests' tasks. With "qemu", they reserve more memory than their size.
	driver string
}

type guest struct{ cores, memoryMiB uint64 }

// vmCluster returns hosts with 20 VMs each, which use 70% of the CPUs and 60% of the memory.
func vmCluster(hosts int) *plainCluster {
	guests := slices.Repeat([]guest{{1, 2048}, {2, 4096}, {2, 8192}, {4, 16384}}, 5)
	return &plainCluster{cores: 64, memoryMiB: 256 << 10, hosts: slices.Repeat([][]guest{guests}, hosts), driver: "qemu"}
}

// job returns a job for one guest, whose disk is the volume of the same name.
func (p *plainCluster) job(name string, g guest) *berthv1.Job {
	j := newJob(name, 1, uint32(1000*g.cores), claiming("named", name, ""))
	task := j.Groups[0].Tasks[0]
	j.Version, j.Status, task.Driver, task.Resources.MemoryMib = 1, berthv1.Job_running, p.driver, g.memoryMiB
	task.Config, _ = structpb.NewStruct(map[string]any{"disks": []any{map[string]any{"name": "root", "volume": j.Groups[0].Volumes[0].GetName()}}})
	return j
}

func (p *plainCluster) compile(tb testing.TB, g guest) *scheduler.Group {
	j := p.job("guest", g)
	compiled, err := scheduler.Compile(j, j.Groups[0])
	if err != nil {
		tb.Fatal(err)
	}
	return compiled
}

func (p *plainCluster) volume(name string) *berthv1.Volume {
	v := volumerules.New("default", name, uuid.NewString(), &berthv1.VolumeSpec{Pool: "ceph", SizeMib: 1024, Content: volumerules.Disk}, nil)
	v.Status = berthv1.Volume_ready
	return v
}

// view returns the state in which every guest runs as a job of its own, and has its volume open.
func (p *plainCluster) view(tb testing.TB) *state.View {
	c, fleet, groups := newCluster(tb), scheduler.NewFleet(), map[guest]*scheduler.Group{}
	c.useNewestLevel()
	for i := range p.hosts {
		c.node(fmt.Sprint("h", i), 1000*p.cores, p.memoryMiB, func(n *berthv1.Node) {
			n.FeatureLevel, n.Drivers[0].Name = berthv1.FeatureLevel(), p.driver
			n.StoragePools = []*berthv1.NodePool{{Name: "ceph", CapacityMib: 1 << 40, Fences: true}}
			_, _ = fleet.UpsertNode(n)
		})
	}
	c.store.Update(c.index+1, time.Now(), func(tx *state.Tx) {
		for i, guests := range p.hosts {
			node := tx.Node(nodeID(fmt.Sprint("h", i)))
			_, _ = fleet.UpsertNode(node)
			for k, g := range guests {
				name := fmt.Sprint("vm", i, "-", k)
				grant := &berthv1.VolumeGrant{Namespace: "default", Name: name, Pool: "ceph", Access: berthv1.AccessSingleWriter}
				if groups[g] == nil {
					groups[g] = p.compile(tb, g)
				}
				bound := groups[g].WithVolumes([]*scheduler.BoundVolume{{Grant: grant, Uncontested: true}})
				placed, unplaced := scheduler.Place(fleet, []*scheduler.Ask{{Group: bound, Nodes: []string{node.GetId()}}})
				if len(placed) == 0 {
					tb.Fatalf("%s does not fit: %v", name, unplaced[0].Explanation)
				}
				a := &berthv1.Alloc{
					Id: uuid.NewString(), Namespace: "default", Job: name, Group: "g", JobVersion: 1,
					NodeId: node.GetId(), NodeName: node.GetName(), Assignment: placed[0].Assignment, Status: berthv1.Alloc_running,
				}
				v := p.volume(name)
				v.State.ClaimNodes, v.State.Writers = []string{node.GetId()}, []*berthv1.VolumeWriter{{AllocId: a.GetId(), NodeId: node.GetId()}}
				tx.PutJob(p.job(name, g))
				tx.PutVolume(v)
				tx.PutAlloc(a)
			}
		}
	})
	return c.store.View()
}

// failEach builds a Check, and fails all hosts in sets of a size. It returns the restarts, and the failures that are not survived.
func failEach(tb testing.TB, view *state.View, size int) (restarts, fatal int) {
	check := NewCheck(view, time.Now())
	var ids []string
	for _, n := range check.Hosts() {
		ids = append(ids, n.GetId())
	}
	outcomes, err := check.FailEach(tb.Context(), slices.Collect(slices.Chunk(ids, size)))
	if err != nil {
		tb.Fatal(err)
	}
	for _, o := range outcomes {
		if restarts += len(o.Restarts); !o.Survives() {
			fatal++
		}
	}
	return restarts, fatal
}

// cpuTimeOf includes the garbage collection that f causes.
func cpuTimeOf(f func()) time.Duration {
	runtime.GC()
	before := cpuTime()
	f()
	return cpuTime() - before
}

// timeAllHosts returns the CPU time of failing each set of hosts of a vmCluster.
func timeAllHosts(b *testing.B, view *state.View, size int) time.Duration {
	return cpuTimeOf(func() {
		if restarts, fatal := failEach(b, view, size); restarts != view.AllocCount() || fatal > 0 {
			b.Fatalf("%d of %d VMs restart, and %d failures are not survived", restarts, view.AllocCount(), fatal)
		}
	})
}

// BenchmarkFailureCheck measures the questions about 1,000 hosts with 20,000 VMs, each with the copy of the state.
func BenchmarkFailureCheck(b *testing.B) {
	p := vmCluster(1000)
	view, medium := p.view(b), guest{2, 8192}
	for b.Loop() {
		b.ReportMetric(timeAllHosts(b, view, 1).Seconds(), "hosts-cpu-s")
		b.ReportMetric(timeAllHosts(b, view, 40).Seconds(), "racks-cpu-s")
		b.ReportMetric(cpuTimeOf(func() {
			h := Hypothesis{Jobs: []*berthv1.Job{p.job("new", medium)}, Volumes: []*berthv1.Volume{p.volume("new")}}
			if r, err := NewCheck(view, time.Now()).Worsens(b.Context(), h, false); err != nil || len(r.Change.Restarts) != 1 {
				b.Fatalf("Worsens = %+v, %v", r, err)
			}
		}).Seconds(), "warning-cpu-s")
		b.ReportMetric(cpuTimeOf(func() {
			if h, err := NewCheck(view, time.Now()).Headroom(b.Context(), p.job("new", medium)); err != nil || h.Surviving == 0 || h.Surviving >= h.Fits {
				b.Fatalf("Headroom = %+v, %v", h, err)
			}
		}).Seconds(), "headroom-cpu-s")
	}
}

// BenchmarkFailureCheckScale compares failing each of 10,000 hosts with failing each of 1,000.
func BenchmarkFailureCheckScale(b *testing.B) {
	for b.Loop() {
		tenth := timeAllHosts(b, vmCluster(1000).view(b), 1)
		whole := timeAllHosts(b, vmCluster(10_000).view(b), 1)
		b.ReportMetric(whole.Seconds(), "cpu-s")
		b.ReportMetric(whole.Seconds()/tenth.Seconds(), "x-tenth")
	}
}
