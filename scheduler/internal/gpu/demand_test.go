package gpu

import (
	"fmt"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// The expected use of a GPU's remainder is correct and never exceeds it.
func TestExpectedUse(t *testing.T) {
	d := &Demand{}
	for _, share := range []uint32{1000, 470, 320} {
		d.needs = append(d.needs, need{device: &fit.DeviceNeed{Share: share}, frequency: 5})
	}
	d.computeExpectedUse()
	for left, want := range map[int]float64{0: 0, 319: 0, 320: 320, 469: 320, 639: (320 + 470) / 2.0, 640: (640 + 470) / 2.0} {
		if got := d.expectedUse[left]; got < want-1 || got > want+1 {
			t.Errorf("expected use of %d free is %.1f, want %.1f", left, got, want)
		}
	}
	for left := range d.expectedUse {
		if d.expectedUse[left] < 0 || d.expectedUse[left] > float64(left) {
			t.Errorf("expected use of %d free is %.1f", left, d.expectedUse[left])
		}
	}
}

// A node with more than maxRatedGPUs is still rated.
func TestManyGPUs(t *testing.T) {
	m := topology.Machine{Cells: []topology.Cell{{MemoryMiB: 1000, Cores: []topology.Core{{Threads: topology.NewCPUSet(0)}}}}}
	for i := range 200 {
		m.Devices = append(m.Devices, topology.Device{ID: fmt.Sprint(i), Kind: "gpu", Healthy: true, Shareable: true})
	}
	machine, err := topology.NewMachine(m)
	if err != nil {
		t.Fatal(err)
	}
	requestOf := func(count uint32) *fit.Request {
		req, err := fit.Compile("default", &berthv1.Group{Tasks: []*berthv1.Task{{Resources: &berthv1.Resources{
			MemoryMib: 100, Devices: []*berthv1.DeviceAsk{{Kind: "gpu", Count: count}}}}}}, 0)
		if err != nil {
			t.Fatal(err)
		}
		return req
	}
	big, small := requestOf(150), requestOf(3)
	d := NewDemand(nil, map[*fit.Request]int{big: 1, small: 5})
	u := topology.NewUsage(machine)
	if d.Rate(u, small) == Unrated {
		t.Error("3 of 200 GPUs are unrated")
	}
	if d.Rate(u, big) == Unrated {
		t.Error("150 of 200 GPUs are unrated")
	}
}
