package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (s *scripted) raiseLevel(level uint32) {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: level}}
	})
}

func TestMIGInstancesCountAsGPUs(t *testing.T) {
	s := newScripted(t)
	s.raiseLevel(gpuLevel - 1)
	node := &berthv1.Node{Id: "m", Name: "m", Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}}}
	for i, mib := range []uint64{20, 10, 10, 5} {
		node.Hardware.Devices = append(node.Hardware.Devices, &berthv1.Device{
			Id: fmt.Sprint(i), Kind: "mig", Healthy: true, MemoryMib: mib, Attributes: map[string]string{"parent": fmt.Sprint("gpu", i/3)},
		})
	}
	register := func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
	}
	want := func(when string, milli ...uint32) {
		t.Helper()
		var got []uint32
		for _, d := range s.store.View().Node("m").GetHardware().GetDevices() {
			got = append(got, d.GetGpuMilli())
		}
		if !slices.Equal(got, milli) {
			t.Fatalf("%s: the fractions are %v, want %v", when, got, milli)
		}
	}
	s.mustApply(register)
	want("before the upgrade", 0, 0, 0, 0)
	s.raiseLevel(gpuLevel)
	want("after the upgrade", 500, 250, 250, 1000)
	s.mustApply(register)
	want("after a new registration", 500, 250, 250, 1000)

	s.quota(&berthv1.Quota{DevicesMilli: map[string]uint64{"gpu": 1000}})
	for i, d := range s.store.View().Node("m").GetHardware().GetDevices() {
		grant := &berthv1.DeviceGrant{Kind: "mig", Id: d.GetId(), ShareMilli: 1000, GpuMilli: d.GetGpuMilli()}
		err := s.place(allocID(i), "j0", "m", &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Devices: []*berthv1.DeviceGrant{grant}}}})
		if i < 3 && err != nil || i == 3 && !problem.Is(err, problem.Exhausted) {
			t.Errorf("instance %d: %v", i, err)
		}
	}
}

func TestEachNamespaceHasItsOwnIMEXChannel(t *testing.T) {
	s := newScripted(t)
	s.raiseLevel(gpuLevel - 1)
	submit := func(namespace, kind string) {
		s.applyNamespace(namespace)
		task := &berthv1.Task{Name: "t", Resources: &berthv1.Resources{Devices: []*berthv1.DeviceAsk{{Kind: kind}}}}
		job := &berthv1.Job{Namespace: namespace, Name: "train", Version: 1, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{task}}}}
		s.mustApply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}
		})
	}
	submit("old", "gpu")
	s.raiseLevel(gpuLevel)
	submit("new", "mig")
	submit("default", "gpu")
	submit("plain", "vf")
	s.applyNamespace("old") // a change of its settings keeps the channel
	got := map[string]uint32{}
	for ns := range s.store.View().Namespaces() {
		if ns.ImexChannel != nil {
			got[ns.GetName()] = ns.GetImexChannel()
		}
	}
	if want := "map[default:0 new:2 old:1]"; fmt.Sprint(got) != want {
		t.Errorf("the channels are %v, want %s", got, want)
	}
}
