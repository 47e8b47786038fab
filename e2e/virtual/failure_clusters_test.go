package virtual

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tightCluster is a cluster of unequal hosts with a random mix of work, which leaves about one host free.
type tightCluster struct {
	*cluster
	rng   *rand.Rand
	hosts []*scriptedAgent
	// threads is the number of CPU threads of all hosts.
	threads int
	// specs holds the jobs' sources, for a failure's report.
	specs []string
}

func (c *tightCluster) percent(p int) bool { return c.rng.IntN(100) < p }

func (c *tightCluster) must(_ any, err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *tightCluster) declare(kind, namespace, name string, fields map[string]any) {
	spec, err := structpb.NewStruct(fields)
	c.must(nil, err)
	c.must(berthv1.NewResourceServiceClient(c.user["s1"]).SetResource(c.t.Context(), &berthv1.SetResourceRequest{Kind: kind, Namespace: namespace, Name: name, Spec: spec}))
}

func (c *tightCluster) populate() {
	ctx, conn := c.t.Context(), c.user["s1"]
	for c.leader().proc.Store().FeatureLevel() < berthv1.FeatureLevel() {
		time.Sleep(100 * time.Millisecond)
	}
	config := &berthv1.SchedulerConfig{
		NoPreemption: c.percent(15), FairShare: c.percent(40), Strategy: oneOf(c.rng, berthv1.SchedulerConfig_binpack, berthv1.SchedulerConfig_spread),
	}
	c.must(berthv1.NewOperatorServiceClient(conn).SetSchedulerConfig(ctx, &berthv1.SetSchedulerConfigRequest{Config: config}))
	for i := range 4 + c.rng.IntN(6) {
		c.hosts = append(c.hosts, c.startScriptedAgent(c.randomNode(i), time.Duration(c.rng.IntN(1000))*time.Millisecond))
	}
	team := &berthv1.Namespace{Name: "team"}
	if c.percent(20) {
		team.Quota = &berthv1.Quota{CpuMilli: uint64(c.threads * (200 + c.rng.IntN(300)))}
	}
	c.must(berthv1.NewNamespaceServiceClient(conn).SetNamespace(ctx, &berthv1.SetNamespaceRequest{Namespace: team}))
	c.declare("storage_pool", "", "nas", map[string]any{"filesystem": map[string]any{"type": "mounted", "source": "/nas"}})
	c.declare("ovn", "", "default", map[string]any{"external": map[string]any{"northbound": []any{"unix:" + c.t.TempDir() + "/absent"}}})
	for _, namespace := range []string{"default", "team"} {
		c.declare("network", namespace, "lan", map[string]any{"subnets": []any{"10.9.0.0/24"}})
	}
	time.Sleep(2 * time.Second)
	asked := 0
	for goal := c.threads * (35 + c.rng.IntN(55)) / 100; asked < goal; time.Sleep(time.Second) {
		asked += c.submit(c.randomKind(), oneOf(c.rng, 20, 50, 50, 80))
	}
	// Batch work fills some clusters and queues there, so that only preemption makes room.
	for filled := c.percent(30); filled && asked < c.threads*11/10; time.Sleep(time.Second) {
		asked += c.submit(workKind{job: `type = "batch"`, group: fmt.Sprint("gang = ", c.percent(20))}, oneOf(c.rng, 10, 10, 20, 50))
	}
	time.Sleep(10 * time.Second)
}

// randomNode returns a host with one or two NUMA cells of 4 to 8 cores, and sometimes GPUs and VFs.
func (c *tightCluster) randomNode(i int) *berthv1.Node {
	n := &berthv1.Node{
		Id: uuid.NewSHA1(uuid.Nil, fmt.Append(nil, c.rng.Uint64())).String(), Name: fmt.Sprint("h", i), Pool: "default", Arch: "amd64",
		Address: fmt.Sprint("192.0.2.", i+1), MinPort: 20000, MaxPort: 32000, Version: "scripted", FeatureLevel: berthv1.FeatureLevel(),
		Attributes: map[string]string{"meta.rack": fmt.Sprint("r", i%4), "meta.disk": oneOf(c.rng, "ssd", "ssd", "hdd")},
		Hardware:   &berthv1.Hardware{DiskMib: 1 << 20},
		Drivers:    []*berthv1.DriverInfo{{Name: "mock", Healthy: true}, {Name: "qemu", Healthy: true, VmHost: &berthv1.VMHost{}}},
	}
	n.Attributes["driver.qemu.cpu_models"] = oneOf(c.rng, "qemu64", "EPYC,qemu64", "EPYC,qemu64")
	if i == 0 || c.percent(85) {
		n.Attributes[berthv1.AttributeOVNDatapath] = "kernel"
		n.StoragePools = []*berthv1.NodePool{{Name: "nas", CapacityMib: 1 << 20, Fences: c.percent(95)}}
	}
	cells, cores, devices := oneOf[uint32](c.rng, 1, 2, 2), oneOf[uint32](c.rng, 4, 6, 8), c.percent(55)
	for id := range cells {
		cell := &berthv1.Cell{Id: id, MemoryMib: uint64(cores) * oneOf[uint64](c.rng, 1536, 2048), Distances: []uint32{10 + 10*id, 20 - 10*id}[:cells]}
		for core := range cores {
			cell.Cores = append(cell.Cores, fmt.Sprint(id*cores+core))
		}
		for k, kind := range []string{"gpu", "gpu", "vf", "vf"} {
			if devices && c.percent(85) {
				n.Hardware.Devices = append(n.Hardware.Devices, &berthv1.Device{Id: fmt.Sprint(kind, id, k), Kind: kind, Cell: int32(id), Healthy: true})
			}
		}
		n.Hardware.Cells, c.threads = append(n.Hardware.Cells, cell), c.threads+int(cores)
	}
	return n
}

// workKind holds the lines that a kind of work adds to the blocks of a job.
type workKind struct {
	weight                     int
	job, group, task, resource string
	// vm is the config of a VM, whose disk is a volume in the shared pool.
	vm     string
	single bool
}

func inPool(pool string) string {
	return fmt.Sprintf("volume \"NAME\" {\n per_instance {\n pool = %q\n size = \"1GiB\"\n }\n}\n", pool)
}

func constraint(lines ...string) string {
	return "constraint {\n" + strings.Join(lines, "\n") + "\n}\n"
}

const fencedByAgent = "on_disconnect { stop_after = \"20s\" }\n"

var workKinds = []workKind{
	{weight: 14},
	{weight: 14, vm: " ", single: true},
	{weight: 4, vm: `cpu { model = "EPYC" }`, single: true},
	{weight: 5, vm: " ", single: true, group: constraint(`operator = "distinct_hosts"`, `among = "apart"`)},
	{weight: 8, group: `topology { policy = "single" }`, resource: "cores = CORES"},
	{weight: 6, resource: `device "gpu" {}`},
	{weight: 3, single: true, group: `topology { policy = "single" }`, resource: "device \"gpu\" { count = 2 }\ndevice \"vf\" {}"},
	{weight: 4, group: constraint(`attribute = "meta.disk"`, `value = "ssd"`)},
	{weight: 4, group: constraint(`operator = "distinct_hosts"`)},
	{weight: 3, group: constraint(`attribute = "meta.rack"`, `operator = "distinct_property"`)},
	{weight: 2, group: constraint(`attribute = "meta.rack"`, `operator = "same_property"`)},
	{weight: 4, group: `spread { attribute = "meta.rack" }`},
	{weight: 3, group: "network {\n port \"p\" { static = 4000 }\n}"},
	{weight: 4, group: "network {\n attach \"lan\" {}\n}"},
	{weight: 2, group: "network {\n attach \"lan\" {}\n}\nstateful {}\n" + fencedByAgent},
	{weight: 4, group: "gang = true"},
	{weight: 2, group: "gang = true\ngang_restart = true"},
	{weight: 4, group: inPool("nas")},
	{weight: 4, group: inPool("nas") + `stateful { order = "parallel" }`},
	{weight: 3, group: "stateful {}\n" + fencedByAgent},
	{weight: 3, group: `on_disconnect { lost_after = "0s" }`},
	{weight: 2, group: "on_disconnect {\n lost_after = \"40s\"\n replace = false\n}"},
	{weight: 4, group: `disruption { max_unavailable = "1" }`},
	{weight: 10, job: `type = "batch"`},
	{weight: 3, job: `type = "batch"`, group: "gang = true"},
	{weight: 1, job: `type = "system"`},
	// These are tied to their hosts.
	{weight: 1, single: true, group: inPool("local")},
	{weight: 1, single: true, group: "stateful { sticky_disk = true }"},
	{weight: 1, single: true, group: "stateful {}"},
	{weight: 1, single: true, group: "on_disconnect {\n lost_after = \"1h\"\n replace = false\n}"},
}

func (c *tightCluster) randomKind() workKind {
	for {
		if k := oneOf(c.rng, workKinds...); c.rng.IntN(14) < k.weight {
			return k
		}
	}
}

// submit registers a job of a random size, and returns the number of CPU threads that it asks for.
func (c *tightCluster) submit(k workKind, priority int) int {
	name, namespace := fmt.Sprint("j", c.rng.IntN(1000), "-", len(c.specs)), oneOf(c.rng, "default", "default", "team")
	count, cores, driver := 1+c.rng.IntN(3), oneOf(c.rng, 1, 1, 2, 2, 3, 4), "mock"
	switch {
	case strings.Contains(k.job, "system"):
		count, cores = len(c.hosts), 1
	case k.single:
		count = 1
	default:
		k.group += fmt.Sprint("\ncount = ", count)
	}
	if !strings.Contains(k.resource, "CORES") {
		k.resource += "\ncpu = \"CORES000m\""
	}
	if k.vm != "" {
		volume := &berthv1.VolumeSpec{Pool: "nas", SizeMib: 64, Content: "disk"}
		c.must(berthv1.NewVolumeServiceClient(c.user["s1"]).CreateVolume(c.t.Context(), &berthv1.CreateVolumeRequest{Namespace: namespace, Name: name, Spec: volume}))
		driver, k.task = "qemu", fmt.Sprintf("config {\n disk \"root\" { volume = %q }\n%s\n}", name, k.vm)
	}
	source := fmt.Sprintf("job %q {\npriority = %d\npreempt = %t\n%s\ngroup \"g\" {\n%s\ntask \"t\" {\ndriver = %q\n%s\nresources {\nmemory = \"%dMiB\"\n%s\n}\n}\n}\n}",
		name, priority, c.percent(75), k.job, strings.ReplaceAll(k.group, "NAME", name), driver, k.task, cores*oneOf(c.rng, 512, 1024, 2048), strings.ReplaceAll(k.resource, "CORES", fmt.Sprint(cores)))
	job, err := jobspec.Parse([]byte(source), jobspec.Options{Format: jobspec.HCL})
	if err != nil {
		c.t.Fatalf("%v in %q", err, source)
	}
	job.Namespace, c.specs = namespace, append(c.specs, namespace+": "+strings.Join(strings.Fields(source), " "))
	if _, err := registerJob(c.t.Context(), c.user["s1"], &berthv1.RegisterJobRequest{Job: job}); err != nil {
		c.t.Fatalf("%v in %q", err, source)
	}
	return count * cores
}
