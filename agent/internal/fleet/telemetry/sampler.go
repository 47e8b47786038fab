package telemetry

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shirou/gopsutil/v3/cpu"
	"github.com/shirou/gopsutil/v3/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// statsTimeout bounds the measurement of one allocation, so that a hung driver does not delay the
// other allocations for long.
const statsTimeout = time.Second

// Host is a reading of the host's counters.
type Host struct {
	// CPUTime is how long the CPUs have been busy since the host booted.
	CPUTime                     time.Duration
	MemoryBytes, AvailableBytes uint64
}

// ReadHost reads the local host's counters.
func ReadHost(ctx context.Context) (Host, error) {
	times, err := cpu.TimesWithContext(ctx, false)
	if err != nil {
		return Host{}, err
	}
	if len(times) != 1 {
		return Host{}, errors.New("the kernel reports no CPU times")
	}
	m, err := mem.VirtualMemoryWithContext(ctx)
	if err != nil {
		return Host{}, err
	}
	t := times[0]
	busy := t.User + t.Nice + t.System + t.Irq + t.Softirq
	return Host{CPUTime: time.Duration(busy * float64(time.Second)), MemoryBytes: m.Total, AvailableBytes: min(m.Available, m.Total)}, nil
}

// Sampler turns cumulative counters into rates. It is not safe for concurrent use.
type Sampler struct {
	Allocs interface {
		Allocs() []*berthv1.Alloc
		Stats(ctx context.Context, id string) (*berthv1.AllocStats, error)
	}
	Devices func() []*berthv1.DeviceStats
	Host    func(context.Context) (Host, error) // may be nil

	last     time.Time
	hostTime time.Duration // 0 if the last reading failed
	readings map[string]reading
}

// reading is the previous measurement of an allocation.
type reading struct {
	at, started time.Time
	tasks       []*berthv1.TaskStats
	standby     bool
}

// Sample returns the usage since the previous call, or nil if there is nothing to report. An
// allocation is first reported by the second call that sees it.
func (s *Sampler) Sample(ctx context.Context, period time.Duration) *berthv1.UsageReport {
	now := time.Now()
	elapsed := now.Sub(s.last)
	s.last = now
	report := &berthv1.UsageReport{Period: durationpb.New(elapsed), Node: s.sampleHost(ctx, elapsed)}
	devices := sync.OnceValue(s.Devices)
	readings := make(map[string]reading, len(s.readings))
	for _, alloc := range s.Allocs.Allocs() {
		current := s.read(ctx, alloc)
		if len(current.tasks) == 0 {
			continue
		}
		previous := s.readings[alloc.GetId()]
		if sample := usageBetween(previous, current); sample != nil {
			current.started = previous.started
			sample.AllocId, sample.GpuPercent = alloc.GetId(), gpuPercent(alloc, devices)
			report.Allocs = append(report.Allocs, sample)
		}
		readings[alloc.GetId()] = current
	}
	s.readings = readings
	// After a pause, the means do not describe the present.
	if elapsed > 3*period || report.Node == nil && len(report.Allocs) == 0 {
		return nil
	}
	return report
}

func (s *Sampler) read(ctx context.Context, alloc *berthv1.Alloc) reading {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	stats, _ := s.Allocs.Stats(ctx, alloc.GetId()) // fails only if the allocation was just deleted
	now := time.Now()
	return reading{at: now, started: now, tasks: stats.GetTasks(), standby: alloc.GetStandby() || alloc.Dormant()}
}

func (s *Sampler) sampleHost(ctx context.Context, elapsed time.Duration) *berthv1.NodeSample {
	if s.Host == nil {
		return nil
	}
	host, err := s.Host(ctx)
	previous := s.hostTime
	if s.hostTime = host.CPUTime; err != nil || previous == 0 || host.CPUTime < previous {
		return nil
	}
	return &berthv1.NodeSample{CpuMilli: millicores(host.CPUTime-previous, elapsed), MemoryMib: (host.MemoryBytes - host.AvailableBytes) >> 20}
}

// usageBetween returns nil if a task started, exited or restarted between the readings.
func usageBetween(from, to reading) *berthv1.AllocSample {
	if len(from.tasks) != len(to.tasks) {
		return nil
	}
	var busy time.Duration
	var memory uint64
	for i, task := range to.tasks {
		used := task.GetCpuTime().AsDuration() - from.tasks[i].GetCpuTime().AsDuration()
		if used < 0 || task.GetTask() != from.tasks[i].GetTask() {
			return nil
		}
		busy += used
		memory += task.GetMemoryBytes()
	}
	return &berthv1.AllocSample{
		CpuMilli: millicores(busy, to.at.Sub(from.at)), MemoryMib: bytesize.CeilMiB(memory),
		UptimeSeconds: uint32(from.at.Sub(from.started) / time.Second), Standby: from.standby || to.standby,
	}
}

func millicores(busy, elapsed time.Duration) uint32 {
	return uint32(1000*float64(busy)/float64(max(elapsed, time.Millisecond)) + 0.5)
}

// gpuPercent returns the mean utilization of the granted GPUs, or nil unless all report one. It
// is 0 only if every GPU is idle.
func gpuPercent(alloc *berthv1.Alloc, devices func() []*berthv1.DeviceStats) *uint32 {
	var sum, granted, measured uint32
	for _, task := range alloc.GetAssignment().GetTasks() {
		for _, grant := range task.GetDevices() {
			if grant.GetKind() != "gpu" {
				continue
			}
			granted++
			for _, d := range devices() {
				if d.GetId() == grant.GetId() && d.UtilizationPercent != nil {
					sum += d.GetUtilizationPercent()
					measured++
				}
			}
		}
	}
	if granted == 0 || measured != granted {
		return nil
	}
	return proto.Uint32(max(sum/granted, min(sum, 1)))
}
