package telemetry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// busyAlloc is an allocation with two GPUs, whose task has used a quarter of a CPU since it started.
type busyAlloc struct{ started time.Time }

func (*busyAlloc) Allocs() []*berthv1.Alloc {
	return []*berthv1.Alloc{{Id: "a", Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{
		Devices: []*berthv1.DeviceGrant{{Kind: "gpu", Id: "0"}, {Kind: "gpu", Id: "1"}, {Kind: "vf", Id: "v"}},
	}}}}}
}

func (a *busyAlloc) Stats(context.Context, string) (*berthv1.AllocStats, error) {
	return &berthv1.AllocStats{Tasks: []*berthv1.TaskStats{{Task: "t", CpuTime: durationpb.New(time.Since(a.started) / 4), MemoryBytes: 3 << 20}}}, nil
}

func TestSampler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const period = 5 * time.Second
		boot, alloc := time.Now(), &busyAlloc{time.Now()}
		devices := []*berthv1.DeviceStats{{Id: "0", UtilizationPercent: proto.Uint32(20)}, {Id: "1", UtilizationPercent: proto.Uint32(60)}, {Id: "2"}}
		s := &Sampler{Allocs: alloc, Devices: func() []*berthv1.DeviceStats { return devices }, Host: func(context.Context) (Host, error) {
			return Host{CPUTime: 2 * time.Since(boot), MemoryBytes: 10 << 20, AvailableBytes: 4 << 20}, nil
		}}
		next := func() *berthv1.UsageReport { time.Sleep(period); return s.Sample(t.Context(), period) }
		if r := next(); r != nil {
			t.Fatalf("first report: %v", r)
		}
		next()
		want := &berthv1.UsageReport{
			Period: durationpb.New(period), Node: &berthv1.NodeSample{CpuMilli: 2000, MemoryMib: 6},
			Allocs: []*berthv1.AllocSample{{AllocId: "a", CpuMilli: 250, MemoryMib: 3, GpuPercent: proto.Uint32(40), UptimeSeconds: 5}},
		}
		if r := next(); !proto.Equal(r, want) {
			t.Errorf("got %v, want %v", r, want)
		}
		alloc.started, devices[1].UtilizationPercent = time.Now(), nil
		if r := next(); len(r.GetAllocs()) > 0 {
			t.Errorf("across a restart: %v", r)
		}
		if a := next().GetAllocs()[0]; a.GetUptimeSeconds() != 0 || a.GpuPercent != nil {
			t.Errorf("after a restart, with an unmeasured GPU: %v", a)
		}
	})
}

func TestReportsAreQueuedOnlyWhileAServerAcceptsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewReporter()
		go r.Run(t.Context(), &Sampler{Allocs: &busyAlloc{time.Now()}, Devices: func() []*berthv1.DeviceStats { return nil }})
		r.Submit(&berthv1.UsageReport{}, true)
		time.Sleep(time.Minute)
		if n := len(r.Reports()); n > 0 {
			t.Fatalf("%d reports for a server that accepts none", n)
		}
		r.SetPeriod(5 * time.Second)
		r.Submit(&berthv1.UsageReport{}, true)
		if first, second := <-r.Reports(), <-r.Reports(); !first.GetUrgent() || len(second.GetAllocs()) != 1 {
			t.Errorf("reports: %v and %v", first, second)
		}
		time.Sleep(time.Hour)
		r.SetPeriod(0)
		time.Sleep(time.Minute)
		if n := len(r.Reports()); n > 0 {
			t.Errorf("%d reports remain for the next session", n)
		}
	})
}

func TestReadHost(t *testing.T) {
	if h, err := ReadHost(t.Context()); err != nil || h.CPUTime <= 0 || h.MemoryBytes <= h.AvailableBytes {
		t.Errorf("%+v, %v", h, err)
	}
}
