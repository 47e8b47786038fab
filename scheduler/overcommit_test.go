package scheduler

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// balloonVMs asks for 100 VMs with a balloon. QEMU needs about 112 MiB for each.
func balloonVMs(t *testing.T, mib uint64, o Options, edit func(*berthv1.Group, *berthv1.Task)) *Ask {
	config, _ := structpb.NewStruct(map[string]any{"balloon": true})
	task := &berthv1.Task{Name: "t", Driver: "qemu", Config: config, Resources: &berthv1.Resources{CpuMilli: 10, MemoryMib: mib}}
	spec := &berthv1.Group{Name: "g", Tasks: []*berthv1.Task{task}}
	if edit != nil {
		edit(spec, task)
	}
	g, err := CompileWith(&berthv1.Job{Namespace: "default", Name: "vms", Groups: []*berthv1.Group{spec}}, spec, o)
	if err != nil {
		t.Fatal(err)
	}
	return &Ask{Group: g, Count: 100}
}

func TestVMMemoryRatio(t *testing.T) {
	for ratio, want := range map[float64]int{0: 3, 1: 3, 1.5: 5, 2: 6, 4: 11} {
		f, _ := offeringFleet(t, nil)
		ask := balloonVMs(t, 1024, Options{VMMemoryRatio: ratio}, nil)
		full := ask.Group.spec.GetTasks()[0].ReservedMemoryMiB()
		for _, p := range wantPlaced(t, f, ask, want, "memory") {
			if use := UseOf(p.Assignment); use.MemoryMiB != full || ask.Group.LeastUse().MemoryMiB != full {
				t.Errorf("ratio %v: quotas count %d MiB of %v, want %d", ratio, use.MemoryMiB, p.Assignment, full)
			}
		}
	}
}

func TestVMIsNoLargerThanItsNode(t *testing.T) {
	f, _ := offeringFleet(t, nil)
	quartered := Options{VMMemoryRatio: 4}
	huge := balloonVMs(t, 8192, quartered, nil)
	wantPlaced(t, f, huge, 0, "that the VM may use")
	placed, _ := Place(f, []*Ask{balloonVMs(t, 2048, quartered, nil).first()})
	if f.CanResize(huge.Group, &berthv1.Alloc{Namespace: "default", Job: "vms", Group: "g", NodeId: "n1", Assignment: placed[0].Assignment}) {
		t.Error("a VM grows beyond its node")
	}
}

func TestQuotaCountsOvercommittedMemory(t *testing.T) {
	f, _ := offeringFleet(t, nil)
	f.SetQuota("default", &berthv1.Quota{MemoryMib: 2400}, noAllocs)
	ask := balloonVMs(t, 1024, Options{VMMemoryRatio: 4}, nil)
	placed := wantPlaced(t, f, ask, 2, "quota")
	if got, want := f.Quotas().Used("default").GetMemoryMib(), 2*UseOf(placed[0].Assignment).MemoryMiB; got != want {
		t.Errorf("the ledger has %d MiB, want %d", got, want)
	}
	for _, p := range placed {
		f.Undo(ask.Group, p)
	}
	if got := f.Quotas().Used("default").GetMemoryMib(); got != 0 {
		t.Errorf("%d MiB remain in the ledger", got)
	}
}

func TestSomeVMsReserveEverything(t *testing.T) {
	for name, edit := range map[string]func(*berthv1.Group, *berthv1.Task){
		"no balloon": func(_ *berthv1.Group, t *berthv1.Task) { t.Config = nil },
		"not a VM":   func(_ *berthv1.Group, t *berthv1.Task) { t.Driver = "exec" },
		"hugepages": func(_ *berthv1.Group, t *berthv1.Task) {
			t.Resources.Hugepages = []*berthv1.Hugepages{{SizeKib: 2048, Count: 8}}
		},
		"device": func(_ *berthv1.Group, t *berthv1.Task) {
			t.Resources.Devices = []*berthv1.DeviceAsk{{Kind: "gpu", Count: 1}}
		},
		"cores":       func(_ *berthv1.Group, t *berthv1.Task) { t.Resources.Cores = 1 },
		"mount":       func(_ *berthv1.Group, t *berthv1.Task) { t.VolumeMounts = []*berthv1.VolumeMount{{Volume: "v"}} },
		"single cell": func(g *berthv1.Group, _ *berthv1.Task) { g.Topology = &berthv1.TopologyPolicy{Policy: "single"} },
		"time share":  func(g *berthv1.Group, _ *berthv1.Task) { g.TimeShare = &berthv1.TimeShareMembership{} },
		"best effort": func(g *berthv1.Group, _ *berthv1.Task) { g.BestEffort = true },
	} {
		if got := balloonVMs(t, 1024, Options{VMMemoryRatio: 2}, edit).Group.req.OvercommittedMiB; got != 0 {
			t.Errorf("%s: %d MiB are overcommitted", name, got)
		}
	}
}

func TestOvercommitInPlace(t *testing.T) {
	f, n := offeringFleet(t, nil)
	halved := Options{VMMemoryRatio: 2}
	first := balloonVMs(t, 1024, Options{}, nil)
	a := &berthv1.Alloc{Namespace: "default", Job: "vms", Group: "g", NodeId: "n1"}
	placed, _ := Place(f, []*Ask{first.first()})
	a.Assignment = placed[0].Assignment
	resize := func(when string, mib uint64, o Options, want uint64) {
		t.Helper()
		to, err := f.Resize(balloonVMs(t, mib, o, nil).Group, a)
		if err != nil || to.OvercommittedMiB() != want {
			t.Fatalf("%s: got %v, %v; want %d MiB overcommitted", when, to, err, want)
		}
		a.Assignment = to
	}
	stop := func() {
		t.Helper()
		var err error
		if a.Assignment, err = f.Stop(a); err != nil || UseOf(a.GetAssignment()).MemoryMiB != 0 {
			t.Fatalf("stopped with %v, %v", a.GetAssignment(), err)
		}
	}
	changeNode := func(edit func(*berthv1.Node)) {
		changed := proto.CloneOf(n)
		edit(changed)
		if _, err := f.UpsertNode(changed); err != nil {
			t.Fatal(err)
		}
	}
	resize("a VM that is bound to its cell", 2048, halved, 0)
	stop()
	resize("after a stop", 2048, halved, 1024)
	resize("growing", 3072, halved, 1536)
	resize("without the ratio", 2048, Options{}, 0)

	stop()
	changeNode(func(n *berthv1.Node) {
		n.SetConditions([]*berthv1.NodeCondition{{Type: berthv1.ConditionMemoryShortage, StopsPlacement: true}})
	})
	if f.CanResize(balloonVMs(t, 1024, halved, nil).Group, a) {
		t.Error("a VM starts on a node that is short of memory")
	}
	changeNode(func(n *berthv1.Node) { n.FeatureLevel = berthv1.MemoryOvercommitLevel - 1 })
	resize("on an old agent", 1024, halved, 0)
	wantPlaced(t, f, balloonVMs(t, 1024, halved, nil), 0, "agent must be upgraded")
}
