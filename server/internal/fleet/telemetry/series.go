package telemetry

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// tierFor returns the finest tier that covers a window.
func tierFor(window time.Duration) int {
	for t, tier := range tiers {
		if window <= tier.step*time.Duration(tier.buckets) {
			return t
		}
	}
	return len(tiers) - 1
}

// NodeHistory returns a node's use in the window before now.
func (s *Store) NodeHistory(node *berthv1.Node, now time.Time, window time.Duration) *berthv1.UsageHistory {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t, series := tierFor(window), &berthv1.UsageSeries{Name: node.GetName()}
	s.nodes[node.GetId()].each(t, now, window, func(start time.Time, _ float64, b *bucket) {
		series.Points = append(series.Points, &berthv1.UsagePoint{Time: timestamppb.New(start), CpuMilli: b.mean(sumCPU), MemoryMib: b.mean(sumMemory)})
	})
	return &berthv1.UsageHistory{Step: durationpb.New(tiers[t].step), Usage: []*berthv1.UsageSeries{series}}
}

// Use is an amount of CPU and memory.
type Use struct{ CPUMilli, MemoryMiB float64 }

// NodeUse returns a node's mean use in a window of at most an hour before now, and its latest sample.
// The window is extended to whole minutes. known is false unless the samples span the window and are current.
func (s *Store) NodeUse(nodeID string, now time.Time, window time.Duration) (mean, latest Use, known bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	h := s.nodes[nodeID]
	if h == nil || now.After(h.expires) || now.Sub(h.first) < window {
		return Use{}, Use{}, false
	}
	var all bucket
	h.each(0, now, window, func(_ time.Time, _ float64, b *bucket) {
		for i, v := range b.sums {
			all.sums[i] += v
		}
	})
	if all.sums[sumReporters] == 0 { // the window is shorter than the sampling interval
		return h.latest, h.latest, true
	}
	return Use{all.mean(sumCPU), all.mean(sumMemory)}, h.latest, true
}

// mean returns a sum per reporter.
func (b *bucket) mean(sum int) float64 { return float64(b.sums[sum] / b.sums[sumReporters]) }

// JobHistory returns the use of a job's groups and the traffic to its services in the window before now.
func (s *Store) JobHistory(job *berthv1.Job, now time.Time, window time.Duration) *berthv1.UsageHistory {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t, listed := tierFor(window), map[string]bool{}
	out := &berthv1.UsageHistory{Step: durationpb.New(tiers[t].step)}
	for _, g := range job.GetGroups() {
		series := &berthv1.UsageSeries{Name: g.GetName()}
		s.groupHistory(job, g.GetName()).each(t, now, window, func(start time.Time, seconds float64, b *bucket) {
			series.Points = append(series.Points, usagePoint(start, seconds, b))
		})
		out.Usage = append(out.Usage, series)
		for _, declared := range g.GetServices() {
			v := s.services[Service{job.GetNamespace(), declared.GetName()}]
			if v == nil || listed[declared.GetName()] {
				continue
			}
			listed[declared.GetName()] = true
			traffic := &berthv1.TrafficSeries{Service: declared.GetName()}
			v.history.each(t, now, window, func(start time.Time, seconds float64, b *bucket) {
				traffic.Points = append(traffic.Points, trafficPoint(start, seconds, b))
			})
			out.Traffic = append(out.Traffic, traffic)
		}
	}
	return out
}

func (s *Store) groupHistory(job *berthv1.Job, group string) *history {
	if h := s.groups[Group{job.GetNamespace(), job.GetName(), group}]; h != nil && h.jobCreated == job.GetCreateRevision() {
		return h
	}
	return nil
}

func usagePoint(start time.Time, seconds float64, b *bucket) *berthv1.UsagePoint {
	p := &berthv1.UsagePoint{
		Time: timestamppb.New(start), Instances: float64(b.sums[sumReporters]) / seconds,
		CpuMilli: float64(b.sums[sumCPU]) / seconds, MemoryMib: float64(b.sums[sumMemory]) / seconds,
	}
	if n := b.sums[sumGPUReporters]; n > 0 {
		p.GpuPercent = new(float64(b.sums[sumGPU] / n))
	}
	return p
}

func trafficPoint(start time.Time, seconds float64, b *bucket) *berthv1.TrafficPoint {
	p := &berthv1.TrafficPoint{
		Time: timestamppb.New(start), RequestsPerSecond: float64(b.sums[sumRequests]) / seconds, ErrorsPerSecond: float64(b.sums[sumErrors]) / seconds,
	}
	if n := b.sums[sumFinished]; n > 0 {
		p.Latency = durationpb.New(time.Duration(float64(b.sums[sumLatency]/n) * float64(time.Second)))
	}
	return p
}

// Peak is the highest use of one instance of a group.
type Peak struct {
	// Period is the time that has measurements.
	Period time.Duration
	// CPUMilli is the mean over the instances in the busiest step.
	CPUMilli float64
	// MemoryMiB is the highest sample.
	MemoryMiB uint32
}

// Peak returns the highest use in a group's history.
func (s *Store) Peak(job *berthv1.Job, group string, now time.Time) (p Peak) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	h := s.groupHistory(job, group)
	for t := range tiers {
		var covered float64
		h.each(t, now, Retention, func(_ time.Time, seconds float64, b *bucket) {
			covered += min(seconds, float64(b.sums[sumReporters]))
			p.MemoryMiB = max(p.MemoryMiB, b.peakMemory)
			if b.sums[sumReporters] >= 30 { // a few seconds, as at the start, are not representative
				p.CPUMilli = max(p.CPUMilli, b.mean(sumCPU))
			}
		})
		p.Period = max(p.Period, time.Duration(covered*float64(time.Second)))
	}
	return p
}
