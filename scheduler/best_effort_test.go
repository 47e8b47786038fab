package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// offeringFleet returns a fleet of one node with 2 threads and 4 GiB.
func offeringFleet(t *testing.T, offer *berthv1.BestEffortOffer) (*Fleet, *berthv1.Node) {
	n := &berthv1.Node{
		Id: "n1", Name: "n1", Status: berthv1.Node_ready, BestEffort: offer, FeatureLevel: berthv1.FeatureLevel(),
		Hardware: &berthv1.Hardware{DiskMib: 1000, Cells: []*berthv1.Cell{{Cores: []string{"0", "1"}, MemoryMib: 4096}}},
		Drivers: []*berthv1.DriverInfo{
			{Name: "exec", Healthy: true, Capabilities: []string{berthv1.CapabilityBestEffort}}, {Name: "qemu", Healthy: true},
		},
	}
	f := NewFleet()
	if _, err := f.UpsertNode(n); err != nil {
		t.Fatal(err)
	}
	return f, n
}

// sizedAsk asks for 100 instances of a group with one task.
func sizedAsk(t *testing.T, driver string, milli uint32, memory uint64, spec *berthv1.Group, o Options) *Ask {
	spec.Name, spec.Tasks = "g", []*berthv1.Task{{Name: "t", Driver: driver, Resources: &berthv1.Resources{CpuMilli: milli, MemoryMib: memory}}}
	g, err := CompileWith(&berthv1.Job{Namespace: "default", Name: fmt.Sprint(driver, milli, memory), Priority: 50, Groups: []*berthv1.Group{spec}}, spec, o)
	if err != nil {
		t.Fatal(err)
	}
	return &Ask{Group: g, Count: 100}
}

func wantPlaced(t *testing.T, f *Fleet, ask *Ask, n int, why string) []Placement {
	t.Helper()
	placed, unplaced := Place(f, []*Ask{ask})
	if got := unplaced[0].Explanation.GetFailed()[0].GetDetail(); len(placed) != n || !strings.Contains(got, why) {
		t.Fatalf("placed %d, then %q; want %d, then %q", len(placed), got, n, why)
	}
	return placed
}

func TestBestEffortFollowsTheOffer(t *testing.T) {
	f, n := offeringFleet(t, nil)
	offer := func(milli uint32, memory uint64) {
		n = proto.CloneOf(n)
		n.BestEffort = &berthv1.BestEffortOffer{CpuMilli: milli, MemoryMib: memory}
		if regrant, err := f.UpsertNode(n); regrant || err != nil {
			t.Fatalf("a new offer: regrant %v, %v", regrant, err)
		}
	}
	ask := sizedAsk(t, "exec", 500, 1000, &berthv1.Group{BestEffort: true}, Options{})
	wantPlaced(t, f, ask, 0, "offers no best-effort capacity")
	offer(1000, 4000)
	placed := wantPlaced(t, f, ask, 2, "too little unused CPU")
	wantPlaced(t, f, sizedAsk(t, "exec", 1000, 2048, &berthv1.Group{}, Options{}), 2, "too little free CPU")
	offer(2000, 3000)
	wantPlaced(t, f, ask, 1, "too little unused memory")
	offer(2000, 2000) // less than is granted
	f.Undo(ask.Group, placed[0])
	wantPlaced(t, f, ask, 0, "too little unused memory")
	f.Regrant("n1", slices.Values([]*berthv1.Alloc{{NodeId: "n1", Assignment: placed[1].Assignment}}))
	wantPlaced(t, f, ask, 1, "too little unused memory")
	wantPlaced(t, f, sizedAsk(t, "qemu", 1, 1, &berthv1.Group{BestEffort: true}, Options{}), 0, "driver qemu does not support")
}

func TestBestEffortYields(t *testing.T) {
	f, _ := offeringFleet(t, &berthv1.BestEffortOffer{CpuMilli: 2000, MemoryMib: 4000})
	ask := sizedAsk(t, "exec", 100, 100, &berthv1.Group{BestEffort: true, DiskMib: 1000}, Options{})
	p := wantPlaced(t, f, ask, 1, "disk")[0]
	holder := HolderOf(&berthv1.Alloc{Id: "a", Namespace: "default", Job: "other", NodeId: "n1", Assignment: p.Assignment}, 100)
	trial := NewTrial(f, func(string) []Holder { return []Holder{holder} }, nil)
	if ways := trial.Preempt(ask.first(), 100); len(ways) != 0 {
		t.Errorf("best-effort work preempts: %v", ways)
	}
	if ways := trial.Preempt(sizedAsk(t, "exec", 100, 100, &berthv1.Group{DiskMib: 10}, Options{}).first(), 1); len(ways) != 1 || len(ways[0].Victims) != 1 {
		t.Errorf("a job of the lowest priority cannot take the disk: %v", ways)
	}
	trial.Undo()
	wantPlaced(t, f, sizedAsk(t, "exec", 100, 100, &berthv1.Group{WholeNode: true}, Options{}), 1, "whole")
	wantPlaced(t, f, sizedAsk(t, "exec", 10, 10, &berthv1.Group{BestEffort: true}, Options{}), 0, "whole")
}

func TestBestEffortQuota(t *testing.T) {
	for _, c := range []struct {
		quota *berthv1.Quota
		want  int
		why   string
	}{
		{&berthv1.Quota{CpuMilli: 200}, 2, "best-effort CPU"},
		{&berthv1.Quota{CpuMilli: 200, BestEffortCpuMilli: 500}, 5, "best-effort CPU"},
		{&berthv1.Quota{CpuMilli: 200, BestEffortMemoryMib: 100}, 1, "best-effort"},
	} {
		f, _ := offeringFleet(t, &berthv1.BestEffortOffer{CpuMilli: 2000, MemoryMib: 4000})
		f.SetQuota("default", c.quota, slices.Values([]*berthv1.Alloc{}))
		f.SetQuota("idle", &berthv1.Quota{BestEffortCpuMilli: 9000, BestEffortMemoryMib: 9000}, slices.Values([]*berthv1.Alloc{}))
		f.SetBorrowing("default", true)
		wantPlaced(t, f, sizedAsk(t, "exec", 100, 100, &berthv1.Group{BestEffort: true}, Options{}), c.want, c.why)
		wantPlaced(t, f, sizedAsk(t, "exec", 100, 100, &berthv1.Group{}, Options{}), 2, "0.2 of 0.2 CPU threads")
	}
}

func TestVMCPURatio(t *testing.T) {
	for _, c := range []struct {
		driver string
		ratio  float64
		want   int
	}{{"qemu", 0, 2}, {"qemu", 2.5, 5}, {"qemu", 4, 8}, {"exec", 4, 2}} {
		f, _ := offeringFleet(t, nil)
		wantPlaced(t, f, sizedAsk(t, c.driver, 1000, 64, &berthv1.Group{}, Options{VMCPURatio: c.ratio}), c.want, "too little free CPU")
	}
}

func TestOvercommittedVMIsNoLargerThanItsNode(t *testing.T) {
	f, _ := offeringFleet(t, nil)
	wantPlaced(t, f, sizedAsk(t, "qemu", 2500, 64, &berthv1.Group{}, Options{VMCPURatio: 4}), 0, "fewer than the 3 CPU threads")
	wantPlaced(t, f, sizedAsk(t, "qemu", 2000, 64, &berthv1.Group{}, Options{VMCPURatio: 4}), 4, "too little free CPU")
}

func TestOfferIsNotExplainedAsHardware(t *testing.T) {
	f, _ := offeringFleet(t, &berthv1.BestEffortOffer{CpuMilli: 400, MemoryMib: 4000})
	_, unplaced := Place(f, []*Ask{sizedAsk(t, "exec", 500, 100, &berthv1.Group{BestEffort: true}, Options{})})
	want := []string{"closest node: n1 (needs another 100m of unused CPU)"}
	if got := unplaced[0].Explanation.GetRemedies(); !slices.Equal(got, want) {
		t.Errorf("remedies = %q, want %q", got, want)
	}
}
