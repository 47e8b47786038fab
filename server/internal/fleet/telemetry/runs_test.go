package telemetry

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStepsOfARun(t *testing.T) {
	s, view, now := New(), testView(), epoch.Add(90*time.Second)
	for at := epoch.Add(10 * time.Second); !at.After(now); at = at.Add(10 * time.Second) {
		s.Record(view, at, &berthv1.UsageReport{NodeId: "n1", Period: durationpb.New(10 * time.Second), Allocs: []*berthv1.AllocSample{{AllocId: id(0), CpuMilli: 2000, MemoryMib: 64}}})
	}
	steps, err := s.Steps(Group{"a", "web", "g"}, epoch, now, now)
	var cpu time.Duration
	for _, step := range steps {
		cpu += step.CPU
	}
	if err != nil || !near(cpu.Seconds(), 180) || steps[0].PeakMiB != 64 {
		t.Errorf("got %v, %v", steps, err)
	}
}
